/**
 * Converts `haproxy.cfg` and `supervisord.conf` files to Muster's settings. Every line either keeps its
 * meaning or is reported as an `ImportDifference`, which never contains a secret.
 *
 * This module is pure. The `muster import` command reads and writes the files.
 */
import { importHaproxy } from './haproxy/template.ts'
import { ImportError, type ImportHost, type ImportResult, type SourceFile } from './imported.ts'
import { importSupervisord } from './services/supervisord.ts'

export { type ImportDifference, differencesText, findImportBlocker } from './differences.ts'
export { type ImportHost, ImportError, type ImportResult, type SourceFile } from './imported.ts'
export { addToMusterYaml, yamlWithoutSecrets } from './muster-yaml.ts'

/**
 * Detects whether the file is a `haproxy.cfg` or a `supervisord.conf`, and converts it to Muster's
 * settings.
 * @throws ImportError if the file has any other format, or can't be converted
 */
export function importFile(file: SourceFile, host: ImportHost): ImportResult {
  const { path, text } = file
  if (/^\s*\[(program:|supervisord\])/m.test(text)) return importSupervisord(file, host)
  if (path.endsWith('.service') || /^\s*\[Service\]/m.test(text))
    throw new ImportError(
      `${path} is a systemd unit, which Muster does not convert. docs/guides/coming-from-supervisord.md shows how to write it as a service`,
    )
  if (/procfile[^/]*$/i.test(path))
    throw new ImportError(
      `${path} does not need to be imported, because muster deploy reads a Procfile directly`,
    )
  if (/^\s*(frontend|backend|listen)\s/m.test(text)) return importHaproxy(file)
  throw new ImportError(`${path} is neither a haproxy.cfg nor a supervisord.conf`)
}
