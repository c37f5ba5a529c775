/**
 * Reads a page of a topic with the console's own code, and prints its values.
 * Usage: node console_page.mjs HOST:PORT TOPIC [TIME_MS]. Without a time, it is the latest page.
 */
import { OpenTopic } from '../../web/console/browse.js'
import { target } from '../../web/console/nodes.js'

const [address, name, since] = process.argv.slice(2)

const headers = { 'content-type': 'application/json' }
const oneNode = {
  async ask(path, params, signal, method, body) {
    const options = { signal, method, body: JSON.stringify(body) }
    const response = await fetch(`http://${address}/${target(path, params)}`, { ...options, headers })
    if (!response.ok) throw new Error(await response.text())
    return { body: await response.json() }
  },
}

const { signal } = new AbortController()
const topic = new OpenTopic(oneNode, name, () => {})
const from = since && (await topic.seek(undefined, Number(since), signal))
for await (const page of topic.read({ from }, signal, false)) {
  console.log(page.records.map(record => record.value).join('\n'))
}
