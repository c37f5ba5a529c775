// Runs the step of with_kafkajs.py that the argument names. Its arguments and its result are JSON.
const fs = require('node:fs')
const { CompressionTypes, ConfigResourceTypes, Kafka, logLevel } = require('kafkajs')

const { KAFKA_BROKERS, KAFKA_CA, KAFKA_TOKEN } = process.env
const login = KAFKA_CA && {
  ssl: { ca: [fs.readFileSync(KAFKA_CA)] },
  sasl: { mechanism: 'plain', username: 'token', password: KAFKA_TOKEN },
}
const kafka = new Kafka({ brokers: KAFKA_BROKERS.split(','), logLevel: logLevel.NOTHING, ...login })
const resource = (name) => ({ type: ConfigResourceTypes.TOPIC, name })

async function using(client, act) {
  await client.connect()
  try {
    return await act(client)
  } finally {
    await client.disconnect()
  }
}

async function ask(method, ...args) {
  return using(kafka.admin(), (admin) => admin[method](...args))
}

function message([partition, key, value, pairs]) {
  const headers = {}
  for (const [name, text] of pairs) (headers[name] ??= []).push(text)
  return { partition, key, value, headers }
}

function record(partition, { key, value, headers }) {
  const pairs = Object.entries(headers).flatMap(([name, all]) =>
    [all].flat().map((bytes) => [name, bytes.toString()]),
  )
  return [partition, key && key.toString(), value && value.toString(), pairs]
}

const steps = {
  produce: (topic, records, codec) =>
    using(kafka.producer({ idempotent: true }), (producer) => {
      const compression = codec ? CompressionTypes.GZIP : CompressionTypes.None
      return producer.send({ topic, compression, messages: records.map(message) })
    }),
  consume: (topic, groupId, count, isCommitted = true) =>
    using(kafka.consumer({ groupId, readUncommitted: !isCommitted }), async (consumer) => {
      const records = []
      await consumer.subscribe({ topic, fromBeginning: true })
      await new Promise((resolve, reject) => {
        consumer.on(consumer.events.END_BATCH_PROCESS, () => records.length >= count && resolve())
        const eachMessage = async (it) => void records.push(record(it.partition, it.message))
        consumer.run({ eachMessage }).catch(reject)
      })
      return records
    }),
  offset_at: async (topic, time) =>
    Number((await ask('fetchTopicOffsetsByTimestamp', topic, time))[0].offset),
  transact: (transactionalId, topic, records, [consumerGroupId, offset], commits) =>
    using(kafka.producer({ transactionalId, idempotent: true }), async (producer) => {
      const transaction = await producer.transaction()
      await transaction.send({ topic, messages: records.map(message) })
      const partitions = [{ partition: 0, offset: String(offset) }]
      await transaction.sendOffsets({ consumerGroupId, topics: [{ topic, partitions }] })
      await (commits ? transaction.commit() : transaction.abort())
    }),
  create: (topic, numPartitions, configs) => {
    const configEntries = Object.entries(configs).map(([name, value]) => ({ name, value }))
    return ask('createTopics', { topics: [{ topic, numPartitions, configEntries }] })
  },
  grow: (topic, count) => ask('createPartitions', { topicPartitions: [{ topic, count }] }),
  delete: (topic) => ask('deleteTopics', { topics: [topic] }),
  topics: async () => {
    const { topics } = await ask('fetchTopicMetadata')
    return Object.fromEntries(topics.map((topic) => [topic.name, topic.partitions.length]))
  },
  set_retention: (topic, value) => {
    const configEntries = [{ name: 'retention.ms', value }]
    return ask('alterConfigs', { resources: [{ ...resource(topic), configEntries }] })
  },
  retention: async (topic) => {
    const resources = [{ ...resource(topic), configNames: ['retention.ms'] }]
    return (await ask('describeConfigs', { resources })).resources[0].configEntries[0].configValue
  },
  delete_records: (topic, offset) =>
    using(kafka.admin(), async (admin) => {
      // kafkajs does not load the topic's metadata by itself here.
      await admin.fetchTopicOffsets(topic)
      const partitions = [{ partition: 0, offset: String(offset) }]
      await admin.deleteTopicRecords({ topic, partitions })
    }),
  groups: async () => (await ask('listGroups')).groups.map((group) => group.groupId),
  delete_group: (group) => ask('deleteGroups', [group]),
}

steps[process.argv[2]](...JSON.parse(fs.readFileSync(0, 'utf8'))).then((result) =>
  process.stdout.write(JSON.stringify(result ?? null)),
)
