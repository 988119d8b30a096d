// Takes a backlog with stompjs 2.3.3, which parses each WebSocket message by itself: client_stompjs.js PORT.
const assert = require('assert');
const WebSocket = require('ws');
const { Stomp } = require('stompjs/lib/stomp.js');

const url = `ws://127.0.0.1:${process.argv[2]}`;
const QUEUE = '/queue/page';

function connect() {
  return new Promise((resolve, reject) => {
    const client = Stomp.over(new WebSocket(url, ['v10.stomp', 'v11.stomp']));
    client.heartbeat = { outgoing: 0, incoming: 0 };
    client.connect({}, () => resolve(client), reject);
  });
}

// The body after the last one marks the end, so that a lost message fails the test at once.
function take(client) {
  return new Promise((resolve) => {
    const bodies = [];
    client.subscribe(QUEUE, (message) => (message.body === 'end' ? resolve(bodies) : bodies.push(message.body)));
  });
}

async function main() {
  const readings = Array.from({ length: 1000 }, (_, n) => `{"n":${n},"unit":"°C"}`);
  const pictures = Array.from({ length: 5 }, (_, n) => `${n}`.repeat(20000));
  const bodies = [...readings, ...pictures, '€'.repeat(20000)];
  const client = await connect();
  bodies.forEach((body) => client.send(QUEUE, {}, body));
  await new Promise((resolve) => {
    client.onreceipt = resolve;
    client.send(QUEUE, { receipt: 'stored' }, 'end');
  });
  const taken = await take(await connect());
  assert.strictEqual(taken.length, bodies.length);
  taken.forEach((body, n) => assert.ok(body === bodies[n], `message ${n} differs`));
  console.log('done');
  process.exit(0);
}

setTimeout(() => assert.fail('the backlog did not arrive'), 60000);
main();
