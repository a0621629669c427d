[complex, key]:
  - !!binary aGVsbG8=
  - !!set &anchor { a, b }
  - *anchor
  - "\u0041\x41\
    folded"
  - "it's"
block: |-
  text
   more
folded: >+
  a

  b

cluster: { <<: { bind: 0.0.0.0 }, join: a, retry_join: [b] }
node: ~
