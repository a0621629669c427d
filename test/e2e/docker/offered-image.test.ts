import { expect, onTestFinished, test, vi } from 'vitest'
import { IMAGE, TestEngine } from '../../harness/docker-engine.ts'
import { createDockerReader } from '../../../src/deploy/index.ts'
import { offerFor } from '../../support/offer-for.ts'

test("the generated muster.yaml uses the base image's port, working directory and volume, without running a build command", async () => {
  await using engine = await TestEngine.start()
  engine.docker(`build -t base - <<END\nFROM ${IMAGE}\nEXPOSE 5000\nWORKDIR /srv\nVOLUME /state\nEND`)
  vi.stubEnv('DOCKER_HOST', `unix://${engine.socket}`)
  onTestFinished(() => void vi.unstubAllEnvs())
  const files = { Dockerfile: 'FROM base\nCOPY . .\nRUN exit 1', '.env.example': 'UPLOAD_DIR=uploads' }
  expect(
    await offerFor(files, undefined, { docker: createDockerReader('.', console.log) }),
  ).toMatchObject({
    open: '',
    web: { port: 5000, volumes: ['state:/state', 'srv-uploads:/srv/uploads'] },
  })
})
