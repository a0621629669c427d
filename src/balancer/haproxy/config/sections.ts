/** The keywords that begin a section of HAProxy's file. */
export const SECTIONS: ReadonlySet<string> = new Set(
  (
    'global defaults frontend backend listen peers resolvers userlist program mailers cache http-errors ' +
    'fcgi-app ring log-forward namespace_list crt-store log-profile acme traces healthcheck'
  ).split(' '),
)
