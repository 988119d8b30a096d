// A request of rx-stomp, whose default is RabbitMQ's reply without a SUBSCRIBE: client_rx_stomp.js PORT.
const assert = require('assert');
const { RxStomp, RxStompRPC } = require('@stomp/rx-stomp');
const { firstValueFrom, timeout } = require('rxjs');

globalThis.WebSocket = require('ws');

function connect() {
  const client = new RxStomp();
  client.configure({ brokerURL: `ws://127.0.0.1:${process.argv[2]}` });
  client.activate();
  return client;
}

async function main() {
  const server = connect();
  server.watch('/amq/queue/double').subscribe(({ headers, body }) => server.publish({
    destination: headers['reply-to'],
    headers: { 'correlation-id': headers['correlation-id'] },
    body: String(2 * Number(body)),
  }));
  const caller = connect();
  const replies = new RxStompRPC(caller).rpc({ destination: '/amq/queue/double', body: '21' });
  const reply = await firstValueFrom(replies.pipe(timeout(30_000)));
  assert.strictEqual(reply.body, '42');
  await Promise.all([caller.deactivate(), server.deactivate()]);
  console.log('done');
}

main();
