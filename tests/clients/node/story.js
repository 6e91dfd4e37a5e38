// One story told to a cluster with npm's etcd3; every step checks what came.
// node story.js HOST:PORT,HOST:PORT,HOST:PORT [--cacert FILE] [--servers ADDRESS]
// With --servers (see ../servers.py) it also kills and restarts members.
const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { parseArgs } = require('node:util');
const { noop } = require('cockatiel');
const { Etcd3, Range } = require('etcd3');

const options = { cacert: { type: 'string' }, servers: { type: 'string' } };
const { values: args, positionals } = parseArgs({ options, allowPositionals: true });
const scheme = args.cacert ? 'https' : 'http';
const hosts = positionals[0].split(',').map(host => `${scheme}://${host}`);
const credentials = args.cacert && { rootCertificate: fs.readFileSync(args.cacert) };
const connect = more => new Etcd3({ hosts: hosts[0], credentials, ...more });
const servers = (verb, member) =>
  execFileSync('python3', [path.join(__dirname, '../servers.py'), verb, args.servers, String(member)]);
const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));
const text = kv => `${kv.key}=${kv.value}`;

let failed = 0;
async function step(name, story) {
  const late = sleep(60_000).then(() => assert.fail('nothing after 60 s'));
  late.catch(() => {});
  const start = Date.now();
  try {
    await Promise.race([story(), late]);
    console.log(`ok ${name}`);
  } catch (error) {
    failed += 1;
    console.log(`FAILED ${name}: ${error.message.replaceAll(/\s+/g, ' ')} (${Date.now() - start} ms)`);
  }
}

// Collects a watcher's events as "put k=v" and "delete k", with "<old" where the previous value came.
function collect(watcher) {
  const events = [];
  const old = previous => (previous ? `<${previous.value}` : '');
  watcher.on('put', (kv, previous) => events.push(`put ${text(kv)}${old(previous)}`));
  watcher.on('delete', (kv, previous) => events.push(`delete ${kv.key}${old(previous)}`));
  watcher.on('error', () => {});
  return events;
}
async function until(condition, what, seconds = 10) {
  for (const end = Date.now() + seconds * 1000; Date.now() < end; await sleep(20)) if (await condition()) return;
  assert.fail(`${what} after ${seconds} s`);
}
const eventually = (events, expected, seconds) =>
  until(() => events.length >= expected.length, `expected ${expected}, came ${events}`, seconds)
    .then(() => sleep(50))
    .then(() => assert.deepEqual(events, expected));

async function main() {
  // Refusals are part of the story: no circuit breaker that counts them.
  const client = connect({ faultHandling: { host: () => noop } });
  const revision = async () => Number((await client.get('none').exec()).header.revision);
  await client.delete().all();

  await step('put and get', async () => {
    await client.put('a/1').value('one');
    assert.equal(await client.get('a/1'), 'one');
    assert.equal(await client.get('a/none'), null);
    const previous = await client.put('a/1').value('uno').getPrevious();
    assert.equal(String(previous.value), 'one');
    const [kv] = (await client.get('a/1').exec()).kvs;
    assert.deepEqual([kv.version, Number(kv.mod_revision) - Number(kv.create_revision)], ['2', 1]);
  });
  await step('get at a revision', async () => {
    const then = await revision();
    await client.put('a/1').value('eins');
    assert.equal(await client.get('a/1').revision(then), 'uno');
    await assert.rejects(client.get('a/1').revision(then + 1000).exec(), /required revision is a future revision/);
  });
  await step('get by prefix, limit, sort, count', async () => {
    for (const n of [2, 3, 4]) await client.put(`a/${n}`).value(9 - n);
    assert.deepEqual(await client.getAll().prefix('a/').sort('Key', 'Descend').limit(2).keys(), ['a/4', 'a/3']);
    const byValue = await client.getAll().prefix('a/').sort('Value', 'Ascend').keys();
    assert.deepEqual(byValue, ['a/4', 'a/3', 'a/2', 'a/1']);
    assert.equal(await client.getAll().prefix('a/').count(), 4);
    const answer = await client.getAll().prefix('a/').limit(1).exec();
    assert.deepEqual([answer.more, answer.count], [true, '4']);
  });
  await step('delete a range with the previous values', async () => {
    const gone = await client.delete().range(new Range('a/2', 'a/4')).getPrevious();
    assert.deepEqual(gone.map(text), ['a/2=7', 'a/3=6']);
    assert.equal((await client.delete().key('a/none')).deleted, '0');
  });

  await step('transactions, both branches', async () => {
    const swap = (from, to) =>
      client.if('t', 'Value', '==', from).then(client.put('t').value(to)).else(client.get('t')).commit();
    await client.put('t').value('1');
    assert.equal((await swap('1', '2')).succeeded, true);
    const refused = await swap('1', '3');
    assert.equal(refused.succeeded, false);
    assert.equal(text(refused.responses[0].response_range.kvs[0]), 't=2');
    const twice = client.if('t', 'Version', '>', 0).then(client.put('t').value('4'), client.put('t').value('5'));
    await assert.rejects(twice.commit(), /duplicate key given in txn request/);
  });
  await step('software transactional memory', async () => {
    await client.put('counter').value(0);
    const add = () => client.stm({ retries: 100 }).transact(async tx => {
      await tx.put('counter').value((await tx.get('counter').number()) + 1);
    });
    await Promise.all(Array.from({ length: 10 }, add));
    assert.equal(await client.get('counter').number(), 10);
  });

  await step('lease: keep-alive, time to live, revoke', async () => {
    const lease = client.lease(2);
    await lease.put('l/1').value('x');
    const id = await lease.grant();
    await sleep(4000);
    assert.equal(await client.get('l/1'), 'x');
    const left = await client.leaseClient.leaseTimeToLive({ ID: id, keys: true });
    assert.deepEqual([left.grantedTTL, left.keys.map(String)], ['2', ['l/1']]);
    assert((await client.leaseClient.leaseLeases()).leases.some(({ ID }) => ID === id));
    await lease.revoke();
    assert.equal(await client.get('l/1'), null);
    assert.equal((await client.leaseClient.leaseTimeToLive({ ID: id })).TTL, '-1');
  });
  await step('lease: expiry deletes the key', async () => {
    const lease = client.lease(1, { autoKeepAlive: false });
    await lease.put('l/2').value('x');
    await until(async () => (await client.get('l/2')) === null, 'the key is there');
    await assert.rejects(client.put('l/3').value('x').lease(await lease.grant()), /requested lease not found/);
  });
  await step('lease: a lost one is told', async () => {
    const lease = client.lease(2);
    const lost = once(lease, 'lost');
    await client.leaseClient.leaseRevoke({ ID: await lease.grant() });
    assert.match((await lost)[0].message, /lease/i);
  });

  await step('watch from now, prefix, previous values', async () => {
    await client.put('w/1').value('0');
    const watcher = await client.watch().prefix('w/').withPreviousKV().create();
    const events = collect(watcher);
    await client.put('w/1').value('1');
    await client.delete().key('w/1');
    await client.put('w/2').value('2');
    await eventually(events, ['put w/1=1<0', 'delete w/1<1', 'put w/2=2']);
    await watcher.cancel();
    await client.put('w/2').value('3');
    await sleep(200);
    assert.equal(events.length, 3);
  });
  await step('watch from a past revision, with filters', async () => {
    const start = String((await revision()) + 1);
    for (const value of ['1', '2']) await client.put('w/3').value(value);
    await client.delete().key('w/3');
    const puts = client.watch().key('w/3').startRevision(start).only('put').watcher();
    const deletes = client.watch().key('w/3').startRevision(start).only('delete').watcher();
    const [seen, gone] = [collect(puts), collect(deletes)];
    await eventually(gone, ['delete w/3']);
    await eventually(seen, ['put w/3=1', 'put w/3=2']);
    await Promise.all([puts.cancel(), deletes.cancel()]);
  });
  await step('100 watches on one stream', async () => {
    const watchers = await Promise.all(
      Array.from({ length: 100 }, (_, n) => client.watch().key(`m/${n}`).create()),
    );
    assert.equal(new Set(watchers.map(({ id }) => id)).size, 100);
    const events = watchers.map(collect);
    await Promise.all(watchers.map((_, n) => client.put(`m/${n}`).value(n)));
    await until(() => events.every(({ length }) => length), 'some watches saw nothing');
    assert.deepEqual(events.flat(), watchers.map((_, n) => `put m/${n}=${n}`));
    await Promise.all(watchers.map(watcher => watcher.cancel()));
  });
  await step('compaction, and a watch from before it', async () => {
    await client.put('c').value('1');
    const now = await revision();
    await client.put('c').value('2');
    await client.kv.compact({ revision: now + 1, physical: true });
    await assert.rejects(client.get('c').revision(now).exec(), /required revision has been compacted/);
    await assert.rejects(client.kv.compact({ revision: now }), /required revision has been compacted/);
    const watcher = client.watch().key('c').startRevision(String(now)).watcher();
    const [error] = await once(watcher, 'error').catch(error => [error]);
    assert.match(error.message, /Watcher canceled/);
    const next = await client.watch().key('c').create();
    const events = collect(next);
    await client.put('c').value('3');
    await eventually(events, ['put c=3']);
    await next.cancel();
  });

  await step('lock (the library\'s)', async () => {
    const lock = client.lock('lock').ttl(5);
    await lock.acquire();
    await assert.rejects(client.lock('lock').acquire(), /Failed to acquire a lock/);
    await lock.release();
    assert.equal(await client.lock('lock').do(() => 'done'), 'done');
  });
  await step('election (the library\'s)', async () => {
    const election = client.election('boss', 2);
    const first = election.campaign('one');
    await first.wait();
    const second = election.campaign('two');
    const won = second.wait(); // from now on: it may win before resign() below is answered
    const observer = await election.observe();
    const leaders = [observer.leader()];
    observer.on('change', leader => leaders.push(leader));
    await first.proclaim('uno');
    await until(() => leaders.includes('uno'), 'nothing observed');
    await first.resign();
    await won;
    assert.equal(await election.leader(), 'two');
    await until(() => leaders.at(-1) === 'two', `observed ${leaders}`);
    await observer.cancel();
    await second.resign();
  });

  await step('members and status', async () => {
    const { members } = await client.cluster.memberList({});
    assert.deepEqual(members.map(({ clientURLs }) => clientURLs[0]).sort(), [...hosts].sort());
    const status = await client.maintenance.status();
    assert(members.some(({ ID }) => ID === status.leader));
    assert.match(status.version, /^3\./);
    assert(Number(status.dbSize) > 0 && Number(status.raftIndex) > 0);
  });
  await step('hash, defragment, alarms, snapshot', async () => {
    assert((await client.maintenance.hash()).hash > 0);
    await client.maintenance.defragment();
    assert.deepEqual((await client.maintenance.alarm({ action: 'Get' })).alarms, []);
    const snapshot = await client.maintenance.snapshot();
    let size = 0;
    let left;
    for await (const part of snapshot) [size, left] = [size + part.blob.length, part.remaining_bytes];
    assert(size > 10_000 && left === '0', `${size} bytes, ${left} left`);
  });

  await step('a value of 1 MB, and one too large', async () => {
    const value = Buffer.alloc(1_000_000, 'x');
    await client.put('big').value(value);
    assert.deepEqual(await client.get('big').buffer(), value);
    await assert.rejects(client.put('big').value(Buffer.alloc(1_600_000)), /etcdserver: request is too large/);
    await assert.rejects(client.put('big').value(Buffer.alloc(3_000_000)), /RESOURCE_EXHAUSTED.*larger than max/);
    assert.equal((await client.get('big').buffer()).length, 1_000_000);
    await client.delete().key('big');
  });
  await step('200 calls at once', async () => {
    await Promise.all(Array.from({ length: 200 }, (_, n) => client.put(`p/${n}`).value(n)));
    const all = await Promise.all(Array.from({ length: 200 }, (_, n) => client.get(`p/${n}`).number()));
    assert.deepEqual(all, Array.from({ length: 200 }, (_, n) => n));
  });
  await step('deadlines', async () => {
    await client.put('d').value('1').options({ deadline: Date.now() + 5000 });
    await assert.rejects(async () => {
      for (let n = 0; n < 200; n++) { // a single call may succeed within a millisecond
        await client.getAll().prefix('p/').options({ deadline: Date.now() + 1 }).exec();
      }
    }, /DEADLINE_EXCEEDED/);
    assert.equal(await client.get('d'), '1');
  });

  await step('users, roles, authentication', async () => {
    const role = await client.role('reader').create();
    await role.grant({ permission: 'Read', range: Range.prefix('r/') });
    assert.deepEqual((await role.permissions()).map(({ permission }) => permission), ['Read']);
    const root = await client.user('root').create('secret');
    await root.addRole(await client.role('root').create());
    await (await client.user('ann').create('pass')).addRole('reader');
    await assert.rejects(client.user('ann').create('pass'), /user name already exists/);
    await client.put('r/1').value('1');
    await client.auth.authEnable();
    const boss = connect({ auth: { username: 'root', password: 'secret' } });
    const ann = connect({ auth: { username: 'ann', password: 'pass' } });
    const wrong = connect({ auth: { username: 'ann', password: 'no' } });
    try {
      assert.equal(await ann.get('r/1'), '1');
      await assert.rejects(ann.put('r/1').value('2'), /permission denied/);
      await assert.rejects(wrong.get('r/1').exec(), /invalid user ID or password/);
      await assert.rejects(client.get('r/1').exec(), /user name is empty/);
    } finally {
      await boss.auth.authDisable();
      for (const name of ['ann', 'root']) await client.user(name).delete();
      for (const name of ['reader', 'root']) await client.role(name).delete();
      [boss, ann, wrong].forEach(one => one.close());
    }
  });

  if (args.servers) {
    await step('each of three endpoints killed in turn', async () => {
      const all = connect({ hosts });
      const events = collect(await all.watch().prefix('f/').create());
      const expected = [];
      for (const member of [0, 1, 2]) {
        servers('kill', member);
        for (let n = 0; n < 10; n += 1) {
          await until(() => all.put(`f/${member}`).value(n).then(() => true, () => false), 'no write', 20);
          if (expected.at(-1) !== `put f/${member}=${n}`) expected.push(`put f/${member}=${n}`);
        }
        await until(() => new Set(events).size === expected.length, `watch: ${events.length} events`, 20);
        servers('start', member);
      }
      assert.deepEqual([...new Set(events)], expected);
      all.close();
    });
    await step('reconnect after a restart, watches resume', async () => {
      const watcher = await client.watch().prefix('z/').create();
      const events = collect(watcher);
      await client.put('z/1').value('1');
      servers('kill', 0);
      await assert.rejects(client.get('z/1').exec());
      const other = connect({ hosts: hosts[1] });
      await until(() => other.put('z/2').value('2').then(() => true, () => false), 'no write');
      other.close();
      servers('start', 0);
      await until(() => client.get('z/2').then(value => value === '2', () => false), 'no read', 20);
      await client.put('z/3').value('3');
      await eventually(events, ['put z/1=1', 'put z/2=2', 'put z/3=3'], 20);
      await watcher.cancel();
    });
  }
  client.close();
  console.log('end');
  process.exit(failed ? 1 : 0);
}
main();
