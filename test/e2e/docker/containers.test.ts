/**
 * Runs all tests that need a Docker daemon from one file, because two daemons on the same network
 * overwrite each other's firewall rules.
 */
import './runtime.ts'
import './networks.ts'
import './services.ts'
import './labels.ts'
import './provider.ts'
import './garbage.ts'
