import assert from 'node:assert/strict'
import { test } from 'node:test'
import { headers } from '../board/board.js'
import { newCluster, reduce } from '../shared/cluster.js'
import { layout } from '../board/layout.js'
import { Live } from '../live/live.js'
import { entries, state } from './items.js'
import { crowded } from './room.js'

test('the labels of the columns have room, the last has one, and in a short log all have', () => {
  for (const [size, width] of [
    ['desk', 1018],
    ['hall', 1366],
    ['phone', 360],
    ['phone', 320],
  ])
    for (const last of [9, 99, 100, 888, 8888, 17_337, 800_000, 80_000_000])
      for (const known of [1, 2, 9, 40]) {
        const first = Math.max(1, last - known + 1)
        const log = entries('1:a '.repeat(last - first + 1).trim())
        const told = (cluster, id) => reduce(cluster, state(id, { first, from: first, log }))
        const cluster = [1, 2, 3].reduce(told, newCluster(3))
        const place = layout(new Live(3, 0).play, cluster, 0, { size, width, height: 480, still: true })
        const drawn = headers(place)
        const labels = [drawn.props.children]
          .flat(9)
          .map(mark => Number(mark?.props?.children))
          .filter(Boolean)
        const name = `${size} ${width}: ${first} to ${last}`
        assert.deepEqual(crowded(drawn, width, 480), [], name)
        assert.equal(labels.at(-1), last, name)
        if (last < 100) assert.equal(labels.length, last - place.first + 1, name)
      }
})
