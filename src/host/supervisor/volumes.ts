/** False if a volume has the option `ro`, alone or as in `:ro,z`. */
export function isWritable(volume: string): boolean {
  return volume.split(':')[2]?.split(',').includes('ro') !== true
}
