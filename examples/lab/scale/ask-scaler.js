// node ask-scaler.js NUMBER: the balancer's `scale.command`. Fails if the scaler does.
const { request } = require('node:http')

request({ socketPath: '/run/scaler/socket', method: 'PUT', path: `/${process.argv[2]}` }, response => {
  process.exitCode = response.statusCode === 200 ? 0 : 1
  response.pipe(process.stdout)
})
  .on('error', error => {
    console.log(`the container scaler does not answer: ${error.message}`)
    process.exitCode = 1
  })
  .end()
