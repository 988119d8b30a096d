// Prints the payloads of a topic, and leaves reconnecting to MQTT.js. Arguments: port, MQTT level (3 to 5), topic.
'use strict'

const mqtt = require('mqtt')

const [port, level, topic] = process.argv.slice(2)

const client = mqtt.connect(`mqtt://127.0.0.1:${port}`, {
  protocolId: level === '3' ? 'MQIsdp' : 'MQTT',
  protocolVersion: Number(level)
})
client.on('error', (/** @type {Error} */ error) => console.error(error.message))
client.on('message', (/** @type {string} */ _topic, /** @type {Buffer} */ payload) => console.log(String(payload)))
client.subscribe(topic, { qos: 1 })
