/**
 * import: makes settings of Muster from the files of other programs: haproxy.cfg, systemd units,
 * supervisord.conf and Procfiles. Pure: the command `muster import` reads and writes the files.
 * Each line is carried over with the same meaning, or named as a `ImportDifference`, which holds no secret.
 */
import { importHaproxy } from './haproxy/template.ts'
import { ImportError, type ImportHost, type Imported, type SourceFile } from './imported.ts'
import { importProcfile } from './services/procfile.ts'
import { importSupervisord } from './services/supervisord.ts'
import { importUnit } from './services/unit.ts'

export { type ImportDifference, differencesText, obstacleIn } from './differences.ts'
export { type ImportHost, ImportError, type Imported, type SourceFile } from './imported.ts'
export { addToMusterYaml, yamlWithoutSecrets } from './muster-yaml.ts'
export { templateOf } from './services/unit-file.ts'

/** @throws ImportError */
export function importFile(file: SourceFile, host: ImportHost): Imported {
  const { path, text } = file
  if (/^\s*\[(program:|supervisord\])/m.test(text)) return importSupervisord(file, host)
  if (path.endsWith('.service') || /^\s*\[Service\]/m.test(text)) return importUnit(file, host)
  if (/procfile[^/]*$/i.test(path)) return importProcfile(file, host)
  if (/^\s*(frontend|backend|listen)\s/m.test(text)) return importHaproxy(file)
  throw new ImportError(
    `${path} is neither a haproxy.cfg, nor a systemd unit, a supervisord.conf or a Procfile`,
  )
}
