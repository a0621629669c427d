# Dependabot does not see the Node in packaging/node.json. CONTRIBUTING.md says how to update it.
version: 2
updates:
  # The build bundles its libraries, so a devDependency can be part of the program.
  - package-ecosystem: npm
    directory: /
    schedule: { interval: weekly }
    groups:
      small-updates:
        update-types: [minor, patch]
    ignore:
      - dependency-name: "@types/node" # follows the oldest Node that we support
        update-types: ["version-update:semver-major"]

  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: monthly }
    groups:
      actions:
        patterns: ["*"]

  # Take a new line of Node only together with packaging/node.json and test/support/engine.sh.
  - package-ecosystem: docker
    directory: /
    schedule: { interval: monthly }
