// A worker that reconnects as docs/stomp.md says: stomp_worker.js PORT PASSWORD LIBRARY.
// stomp_workers.rs explains the lines of its input and output.
const readline = require('readline');

globalThis.WebSocket = require('ws');

const [port, firstPassword, library] = process.argv.slice(2);
const QUEUE = '/queue/jobs';
const SUBSCRIPTION = { ack: 'client-individual', 'prefetch-count': '1' };
const RECONNECT_MS = 200;
const brokerURL = `ws://127.0.0.1:${port}`;
// Each library reads this object whenever it connects.
const connectHeaders = { host: '/', login: 'worker', passcode: firstPassword };

/** @typedef {{ack: () => void, nack: () => void}} Answers */
/** @type {{body: string, answers: Answers}[]} */
const held = [];

/** @param {string} body @param {Answers} answers */
function hold(body, answers) {
  held.push({ body, answers });
  console.log(`got ${body}`);
}

/** @param {unknown} error */
function fail(error) {
  console.log(`error ${error}`);
  process.exit(1);
}

function runStompit() {
  const { Channel, ConnectFailover } = require('stompit');
  const channel = new Channel(new ConnectFailover([{ host: '127.0.0.1', port: Number(port), connectHeaders }]));
  channel.subscribe({ destination: QUEUE, ...SUBSCRIPTION }, (error, message) => {
    if (error) return fail(error);
    const answers = { ack: () => channel.ack(message), nack: () => channel.nack(message) };
    message.readString('utf-8', (error, body) => (error ? fail(error) : hold(body, answers)));
  });
}

function runStompjs() {
  const { Client } = require('@stomp/stompjs');
  const client = new Client({ brokerURL, connectHeaders, reconnectDelay: RECONNECT_MS });
  client.onStompError = (frame) => fail(frame.headers.message);
  client.onConnect = () => client.subscribe(QUEUE, (job) => hold(job.body, job), { ...SUBSCRIPTION });
  client.activate();
}

async function runRxStomp() {
  // rx-stomp is an ES module, which Node.js 18 cannot require. Only `require` searches NODE_PATH.
  const { RxStomp } = await import(require.resolve('@stomp/rx-stomp'));
  const client = new RxStomp();
  client.configure({ brokerURL, connectHeaders, reconnectDelay: RECONNECT_MS });
  client.stompErrors$.subscribe((frame) => fail(frame.headers.message));
  client.watch(QUEUE, { ...SUBSCRIPTION }).subscribe((job) => hold(job.body, job));
  client.activate();
}

// This library has no reconnect. Its error callback gets a frame for an ERROR, and a string for a close.
function runOldStompjs() {
  const { Stomp } = require('stompjs/lib/stomp.js');
  const socket = new WebSocket(brokerURL, ['v10.stomp', 'v11.stomp']);
  socket.onerror = () => {};
  const client = Stomp.over(socket);
  client.heartbeat = { outgoing: 0, incoming: 0 };
  const subscribe = () => client.subscribe(QUEUE, (job) => hold(job.body, job), { ...SUBSCRIPTION });
  const reconnect = (end) => (end.headers ? fail(end.headers.message) : setTimeout(runOldStompjs, RECONNECT_MS));
  client.connect({ ...connectHeaders }, subscribe, reconnect);
}

/** @param {string} line */
function obey(line) {
  if (line === 'finish') {
    const job = held.shift();
    console.log(`finishes ${job.body}`);
    job.answers.ack();
  } else if (line === 'fail') {
    const job = held.shift();
    console.log(`fails ${job.body}`);
    job.answers.nack();
  } else {
    connectHeaders.passcode = line.split(' ')[1];
    console.log(line);
  }
}

const libraries = { stompit: runStompit, '@stomp/stompjs': runStompjs, 'rx-stomp': runRxStomp, stompjs: runOldStompjs };
libraries[library]();
readline.createInterface({ input: process.stdin }).on('line', obey).on('close', () => process.exit(0));
