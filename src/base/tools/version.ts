/** The version in `package.json`, copied here so that no file is read at run time. */
export const VERSION = '0.1.0'
