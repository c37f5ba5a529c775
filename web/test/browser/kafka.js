/** Kafka clients: kcat, and just enough of a producer to leave a transaction in a stream. */
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { promisify } from 'node:util'

const [PRODUCE, INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN, END_TXN] = [0, 22, 24, 26]

const join = (...parts) => Buffer.concat(parts.map(part => Buffer.from(part)))
const int = (bytes, value) => Buffer.from(value.toString(16).padStart(2 * bytes, '0'), 'hex')
const text = value => join(int(2, value.length), value)
const sized = bytes => join(int(4, bytes.length), bytes)
const varint = value => (value < 128 ? [value] : [(value & 127) | 128, ...varint(value >> 7)])

function crc32c(bytes) {
  let crc = -1
  for (const byte of bytes) {
    crc ^= byte
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0)
  }
  return ~crc >>> 0
}

/** Returns a transactional batch of records that have no key, and the value `x`. */
function batch(producer, count) {
  const records = Array.from({ length: count }, (_, i) => {
    const record = join([0, 0], varint(2 * i), [1, 2], 'x', [0])
    return join(varint(2 * record.length), record)
  })
  const time = int(8, Date.now())
  const rest = join([0, 16], int(4, count - 1), time, time, producer, int(4, 0), int(4, count), ...records)
  return join(int(8, 0), sized(join(int(4, 0), [2], int(4, crc32c(rest)), rest)))
}

/** Writes so many records to a topic, in a transaction whose `outcome` is 'abort' or 'stay open'. */
export async function transact(node, topic, count, outcome) {
  const status = async address => (await fetch(new URL('v1/status', address))).json()
  const { leader_address } = await status(node)
  const { hostname, port } = new URL(`tcp://${(await status(`http://${leader_address}`)).kafka_address}`)
  const socket = connect(Number(port), hostname)
  /** `errorAt` is the place of the error code, from the end of the response. */
  async function ask(key, version, errorAt, ...body) {
    socket.write(sized(join(int(2, key), int(2, version), int(4, 7), text('test'), ...body)))
    const [response] = await once(socket, 'data')
    assert.equal(response.readInt16BE(response.length - errorAt), 0, `request ${key}`)
    return response
  }
  const [id, timeout] = [text('page'), int(4, 600_000)]
  const partition = join(int(4, 1), text(topic), int(4, 1), int(4, 0))
  const producer = (await ask(INIT_PRODUCER_ID, 0, 12, id, timeout)).subarray(-10)
  await ask(ADD_PARTITIONS_TO_TXN, 0, 2, id, producer, partition)
  await ask(PRODUCE, 3, 22, id, [255, 255], timeout, partition, sized(batch(producer, count)))
  if (outcome === 'abort') await ask(END_TXN, 0, 2, id, producer, [0])
  socket.destroy()
}

/** Returns kcat as a client of these nodes. */
export async function kcatOf(nodes) {
  const statuses = await Promise.all(nodes.map(async node => (await fetch(`${node}v1/status`)).json()))
  const brokers = ['-b', statuses.map(status => status.kafka_address).join()]
  async function run(words, input = '') {
    const running = promisify(execFile)('kcat', [...brokers, ...words], { timeout: 60_000 })
    running.child.stdin.end(input)
    return (await running).stdout
  }
  return {
    /** Each line is `KEY|VALUE`. Keys are hashed as by Java's client. */
    produce: (topic, lines) =>
      run(
        ['-P', '-t', topic, '-K|', '-X', 'partitioner=murmur2', '-X', 'enable.idempotence=true'],
        lines.join('\n'),
      ),
    /** Returns all records of a topic, as kcat's JSON. */
    consume: async topic =>
      (await run(['-C', '-t', topic, '-e', '-J']))
        .split('\n')
        .filter(Boolean)
        .map(line => JSON.parse(line)),
    /** Starts a member of a group, and returns a function that makes it leave. */
    join(context, group, topic, clientId, more = []) {
      const settings = [
        `client.id=${clientId}`,
        'auto.offset.reset=earliest',
        'auto.commit.interval.ms=100',
        'heartbeat.interval.ms=200',
        ...more,
      ]
      const member = spawn(
        'kcat',
        [...brokers, ...settings.flatMap(one => ['-X', one]), '-G', group, topic],
        { stdio: 'ignore' },
      )
      const ended = once(member, 'exit')
      context.after(() => member.kill('SIGKILL'))
      return () => member.kill() && ended
    },
  }
}
