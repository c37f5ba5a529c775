/** Real nodes for the tests of the page: `tercet dev` with a directory and ports of its own. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdtemp, readFile, rm, statfs, writeFile } from 'node:fs/promises'
import { connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
/** @import { TestContext } from 'node:test' */

export const TERCET =
  process.env.TERCET ?? fileURLToPath(new URL('../../../target/debug/tercet', import.meta.url))
if (!existsSync(TERCET)) throw new Error(`There is no ${TERCET}: cargo build makes it.`)

/**
 * Returns a directory in memory if the machine has 1 GiB free there. On a busy disk, a stalled sync
 * would cause an election that no test expects.
 * @returns {Promise<string>}
 */
async function memoryRoot() {
  const stat = await statfs('/dev/shm').catch(() => null)
  return stat && stat.bavail * stat.bsize >= 2 ** 30 ? '/dev/shm' : tmpdir()
}

/**
 * Starts three nodes for a test, and waits until they serve. `enter` types a line at their prompt.
 * @param {TestContext} context
 * @param {string[]} options
 */
export async function startNodes(context, ...options) {
  const directory = await mkdtemp(join(await memoryRoot(), 'tercet-page-'))
  const program = spawn(TERCET, ['dev', '--dir', join(directory, 'data'), ...options])
  const ended = new Promise(resolve => program.once('exit', resolve))
  context.after(async () => {
    program.stdin.end()
    await ended
    await rm(directory, { recursive: true })
  })
  let said = ''
  const places = await new Promise((resolve, reject) => {
    const read = (/** @type {Buffer} */ bytes) => {
      said += bytes
      const found = /clients: (.+)\npage: +(\S+)/.exec(said)
      if (found) resolve(found)
    }
    program.stdout.on('data', read)
    program.stderr.on('data', read)
    ended.then(() => reject(new Error(said)))
  })
  return {
    page: places[2],
    nodes: places[1].split(' ').map((/** @type {string} */ address) => `http://${address}/`),
    enter: (/** @type {string} */ line) => program.stdin.write(`${line}\n`),
  }
}

/**
 * Starts `tercet lab` on a free port, and returns the address of its page.
 * @param {TestContext} context
 */
export const startLab = context => startPage(context, 'lab')

/**
 * Starts a command that serves the page on a free port, and returns the address of the page.
 * @param {TestContext} context
 * @param {string[]} command
 * @returns {Promise<string>}
 */
export const startPage = async (context, ...command) => (await runPage(context, command)).address

/**
 * Does the same with more variables in the environment. `stop` ends the command before the test ends.
 * @param {TestContext} context
 * @param {string[]} command
 * @param {Record<string, string>} [variables]
 * @returns {Promise<{address: string, stop(): Promise<unknown>}>}
 */
export function runPage(context, command, variables) {
  const program = spawn(TERCET, withFreePort(command), { env: { ...process.env, ...variables } })
  const ended = new Promise(resolve => program.once('exit', resolve))
  const stop = () => {
    program.kill()
    return ended
  }
  context.after(stop)
  return new Promise((resolve, reject) => {
    program.stdout.once('data', bytes => resolve({ address: String(bytes).split(' ')[0], stop }))
    ended.then(() => reject(new Error(`tercet ${command[0]} has ended`)))
  })
}

/** @param {string[]} command may end with `--` and a student's program */
const withFreePort = command =>
  command.toSpliced(command.includes('--') ? command.indexOf('--') : command.length, 0, '--port', '0')

/** @param {number} port */
function accepts(port) {
  const socket = connect(port, '127.0.0.1')
  return once(socket, 'connect').then(
    () => Boolean(socket.destroy()),
    () => false,
  )
}

/**
 * Starts three nodes with a secret, and submits `first` to them. `run` runs a command as their client,
 * and `kill` ends a node.
 * @param {TestContext} context
 */
export async function startSecureNodes(context) {
  const cwd = await mkdtemp(join(await memoryRoot(), 'tercet-page-'))
  const config = join(cwd, 'demo.toml')
  const env = { ...process.env }
  const run = (/** @type {string[]} */ ...words) =>
    execFileSync(TERCET, words, { cwd, env, encoding: 'utf8', stdio: 'pipe' }).trim()
  run('init', 'demo', '127.0.0.1', '127.0.0.1', '127.0.0.1')
  const servers = Array.from({ length: 6 }, () => createServer().listen(0, '127.0.0.1'))
  await Promise.all(servers.map(server => once(server, 'listening')))
  const ports = servers.map(server => /** @type {import('node:net').AddressInfo} */ (server.address()).port)
  await Promise.all(servers.map(server => once(server.close(), 'close')))
  const text = await readFile(config, 'utf8')
  await writeFile(
    config,
    text.replace(/:7([12])0(\d)/g, (_, kind, id) => `:${ports[3 * kind + Number(id) - 4]}`),
  )
  const programs = ['1', '2', '3'].map(id =>
    spawn(TERCET, ['serve', '--config', config, '--id', id], { stdio: 'ignore' }),
  )
  const ended = programs.map(program => once(program, 'exit'))
  context.after(async () => {
    for (const program of programs) program.kill('SIGKILL')
    await Promise.all(ended)
    await rm(cwd, { recursive: true })
  })
  const grant = ['token', '--config', config, '--name', 'test', '--may']
  const token = run(...grant, 'read', '--bearer')
  env.TERCET_URL = run(...grant, 'operate')
  for (const [i, program] of programs.entries())
    while (!(await accepts(ports[i]))) {
      if (program.exitCode !== null) throw new Error(`n${i + 1} has ended with ${program.exitCode}`)
      await setTimeout(50)
    }
  run('form', '--config', config, '--timeout', '30s')
  run('submit', '--timeout', '30s', 'first')
  const kill = (/** @type {number} */ id) => {
    programs[id - 1].kill('SIGKILL')
    return ended[id - 1]
  }
  return { config, token, run, kill, nodes: ports.slice(0, 3).map(port => `https://127.0.0.1:${port}/`) }
}
