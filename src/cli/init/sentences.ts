const BALANCER_KEY = 'It is in /etc/muster/muster.yaml of the other balancers, at balancer_key'

/** A sentence for each code of `plan.ts`, in the form of `messages/sentences.ts`. */
export const PROBLEMS = {
  configured:
    '/etc/muster/muster.yaml exists. To change what this host does, edit it and run: muster apply. To begin anew, add --force; the old file is kept as muster.yaml.old',
  'agent-runs': 'an agent runs on this host. Stop it first: systemctl stop muster[, or kill {pid}]',
  'site-port':
    '{process} listens on port {port}, which the balancer needs.[ To stop it: systemctl disable --now {unit}.] To use another port: --listen :8080',
  'https-port':
    '{process} listens on port {port}, which the balancer needs for HTTPS.[ To stop it: systemctl disable --now {unit}]',
  'app-port': [
    '{process} listens on port {port}, which the application needs. If it is the application, stop it, because Muster starts it: systemctl disable --now {unit}. To keep the settings of its unit: {keyInput}muster import "$(systemctl show -P FragmentPath {unit})"{importOptions}',
    '{process} listens on port {port}, which the application needs. If it is the application, stop it, because Muster starts it. To use another port: --port',
  ],
  'serf-runs': '{process} is a Serf agent. Muster takes its place: stop it first',
  'no-haproxy': 'HAProxy is missing. To install it: apt install haproxy',
  'own-haproxy':
    'somebody has changed /etc/haproxy/haproxy.cfg. To keep that site: muster import /etc/haproxy/haproxy.cfg. To begin without it, add --force',
  'no-directory': 'there is no directory {dir}. Name that of the application: --dir /srv/app',
  'no-user': 'there is no user {user}. To add it: useradd --system {user}',
  'closed-directory':
    'user {user} cannot enter {dir}. Move the application, for example to /srv/app, or choose another user with --user',
  'no-program':
    '{program} was not found in {dir} or in the PATH of services.[ To install it: apt install {package}.] If it is in another place, write its whole path',
  'no-ip': 'this host has no address that other hosts can reach. Name one: --bind IP',
  'name-taken': 'the ring already has a host {name}, at {ip}. Choose another name: --name {freeName}',
  'needs-key': 'the ring key is missing: --key-file FILE. To see it, run on {peer}: muster keys --list',
  'wrong-key': 'this is not the ring key of {peer}. To see it, run there: muster keys --list',
  'needs-balancer-key': `this balancer needs the balancer key, to share certificates with the others. Put it after the ring key into the file of --key-file. ${BALANCER_KEY}`,
} as const

export const NOTES = {
  silent:
    '{peer} does not answer, and this host keeps trying. An agent must run there, and firewalls must let gossip through: port 7946, TCP and UDP',
  'other-program':
    'your shell finds {own}, but the application will run with {service}. To use yours, set the whole PATH in `env` of the service in muster.yaml',
  'other-port':
    '{process} uses the port of gossip, as Docker Swarm does. So Muster uses port {gossipPort} on this host',
  'several-ips':
    'other hosts reach this one at {bind}. It also has {others}. To use another address, change the section cluster in muster.yaml',
  'public-ip':
    '{bind} is a public address. In the firewall, open port {gossipPort}, port {peerPort} and that of the application only to your own hosts',
  'no-balancer-key': `this balancer has no balancer key. Before it serves HTTPS, add cluster.balancer_key to its muster.yaml. ${BALANCER_KEY}`,
  'no-key':
    'the ring of {peer} has no key, so whoever reaches its gossip port can join and get traffic. To make one: muster keygen',
} as const

/** The options for the settings that a failed readiness check names. */
export const READY_OPTIONS: Readonly<Record<string, string>> = {
  'ready-other-host': '--ready-host NAME',
  'ready-other-path': '--ready PATH, or --ready tcp if no page answers 200',
  'ready-other-request': '--ready-host NAME or --ready PATH',
  'ready-other-port': '--port PORT',
  'ready-no-http': '--ready tcp',
  'ready-more-time': '--ready-timeout TIME',
}
