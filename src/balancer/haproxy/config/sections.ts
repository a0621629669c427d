/** The keywords that start a section in HAProxy's configuration file. */
export const SECTIONS: ReadonlySet<string> = new Set(
  (
    'global defaults frontend backend listen peers resolvers userlist program mailers cache http-errors ' +
    'fcgi-app ring log-forward namespace_list crt-store log-profile acme traces healthcheck'
  ).split(' '),
)
