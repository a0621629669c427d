/** All tests with a Docker engine, because two engines in one network destroy each other's firewall rules. */
import './containers/runtime.ts'
import './containers/networks.ts'
import './containers/services.ts'
import './containers/labels.ts'
import './containers/provider.ts'
import './containers/garbage.ts'
