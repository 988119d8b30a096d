// A request of rx-stomp, whose default is RabbitMQ's reply without a SUBSCRIBE: client_rx_stomp.js PORT.
const assert = require('assert');
const { firstValueFrom, timeout } = require('rxjs');

globalThis.WebSocket = require('ws');

/** Connects an RxStomp, and returns it. */
function connect(client) {
  client.configure({ brokerURL: `ws://127.0.0.1:${process.argv[2]}` });
  client.activate();
  return client;
}

async function main() {
  // rx-stomp is an ES module, which Node.js 18 cannot require. Only `require` searches NODE_PATH.
  const { RxStomp, RxStompRPC } = await import(require.resolve('@stomp/rx-stomp'));
  const server = connect(new RxStomp());
  server.watch('/amq/queue/double').subscribe(({ headers, body }) => server.publish({
    destination: headers['reply-to'],
    headers: { 'correlation-id': headers['correlation-id'] },
    body: String(2 * Number(body)),
  }));
  const caller = connect(new RxStomp());
  const replies = new RxStompRPC(caller).rpc({ destination: '/amq/queue/double', body: '21' });
  const reply = await firstValueFrom(replies.pipe(timeout(30_000)));
  assert.strictEqual(reply.body, '42');
  await Promise.all([caller.deactivate(), server.deactivate()]);
  console.log('done');
}

main();
