/** The database of the journey. `POST /7` writes row 7, and `GET /` lists all. It runs on the Node of Muster's package. */
const { readFileSync } = require('node:fs')
const { createServer } = require('node:http')

if (readFileSync('version', 'utf8') === 'bad') {
  console.error(`cannot log in with ${process.env.SECRET}`)
  process.exit(1)
}

const { DatabaseSync } = process.getBuiltinModule('node:sqlite')
const database = new DatabaseSync('db/orders.db')
// With this lock, a second writer fails at its start.
database.exec(`PRAGMA locking_mode=EXCLUSIVE; PRAGMA journal_mode=WAL;
  CREATE TABLE IF NOT EXISTS orders (number integer)`)

createServer({ keepAliveTimeout: 75_000 }, ({ method, url }, response) => {
  if (method === 'POST') database.prepare('INSERT INTO orders VALUES (?)').run(Number(url.slice(1)))
  const rows = method === 'POST' ? [] : database.prepare('SELECT number FROM orders').all()
  response.end(JSON.stringify(rows.map(row => row.number)))
}).listen(Number(process.env.PORT))
