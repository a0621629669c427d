/**
 * import: makes settings of Muster from the files of other programs: haproxy.cfg and
 * supervisord.conf. Pure: the command `muster import` reads and writes the files.
 * Each line is carried over with the same meaning, or named as a `ImportDifference`, which holds no secret.
 */
import { importHaproxy } from './haproxy/template.ts'
import { ImportError, type ImportHost, type Imported, type SourceFile } from './imported.ts'
import { importSupervisord } from './services/supervisord.ts'

export { type ImportDifference, differencesText, obstacleIn } from './differences.ts'
export { type ImportHost, ImportError, type Imported, type SourceFile } from './imported.ts'
export { addToMusterYaml, yamlWithoutSecrets } from './muster-yaml.ts'

/** @throws ImportError */
export function importFile(file: SourceFile, host: ImportHost): Imported {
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
