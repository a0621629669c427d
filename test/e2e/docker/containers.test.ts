/** All tests with a Docker engine, because two engines in one network destroy each other's firewall rules. */
import './runtime.ts'
import './networks.ts'
import './services.ts'
import './labels.ts'
import './provider.ts'
import './garbage.ts'
