/**
 * A member's `server` line is copied from an existing `server` line, which is called the model. This
 * type says what happens to each of the model's options:
 * - `same`: the member gets the same option.
 * - `own`: the member gets the option, but with its own value.
 * - `none`: the option is omitted, because it describes the state, identity or host name of one
 *   particular server.
 */
export type OptionInheritance = 'same' | 'own' | 'none'

export interface Keyword {
  readonly inheritance: OptionInheritance
  readonly hasValue: boolean
}

/**
 * All options of `server` lines in HAProxy 2.6 to 3.2, as listed by `haproxy -dKcfg`. A trailing `=`
 * marks an option that takes a value.
 */
const KEYWORDS: Readonly<Record<OptionInheritance, string>> = {
  own: 'addr= agent-addr= cookie= id= track=',
  none: `backup no-backup disabled enabled guid= redir= init-addr= resolvers= resolve-net= resolve-opts=
    resolve-prefer=`,
  same: `agent-check agent-inter= agent-port= agent-send= allow-0rtt alpn= ca-file= check check-alpn=
    check-pool-conn-name= check-proto= check-reuse-pool check-send-proxy check-sni= check-ssl check-via-socks4
    ciphers= ciphersuites= client-sigalgs= crl-file= crt= curves= downinter= error-limit= fall= fastinter=
    force-sslv3 force-tlsv10 force-tlsv11 force-tlsv12 force-tlsv13 hash-key= idle-ping= init-state= inter=
    interface= log-bufsize= log-proto= max-reuse= maxconn= maxqueue= minconn= namespace= no-agent-check no-check
    no-check-reuse-pool no-check-send-proxy no-check-ssl no-renegotiate no-send-proxy no-send-proxy-v2
    no-send-proxy-v2-ssl no-send-proxy-v2-ssl-cn no-ssl no-ssl-reuse no-sslv3 no-tfo no-tls-tickets no-tlsv10
    no-tlsv11 no-tlsv12 no-tlsv13 non-stick npn= observe= on-error= on-marked-down= on-marked-up= pool-conn-name=
    pool-low-conn= pool-max-conn= pool-purge-delay= port= proto= proxy-v2-options= renegotiate rise= send-proxy
    send-proxy-v2 send-proxy-v2-ssl send-proxy-v2-ssl-cn set-proxy-v2-tlv-fmt= shard= sigalgs= slowstart= sni=
    socks4= source= ssl ssl-max-ver= ssl-min-ver= ssl-reuse stick strict-maxconn tcp-ut= tfo tls-tickets usesrc=
    verify= verifyhost= weight= ws=`,
}

export const SERVER_KEYWORDS: ReadonlyMap<string, Keyword> = new Map(
  Object.entries(KEYWORDS).flatMap(([inheritance, list]) =>
    list
      .split(/\s+/)
      .map((word): [string, Keyword] => [
        word.replace('=', ''),
        { inheritance: inheritance as OptionInheritance, hasValue: word.endsWith('=') },
      ]),
  ),
)
