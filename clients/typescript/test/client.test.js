// The client against a real chain: `scripts/check/clients` starts it and names its servers. No server
// listens at the first address.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { test } from "node:test";
import {
  Client, OtherHistory, Refused, Unreachable, fetchEpochs, fetchProof, payloadId, verify,
} from "../src/index.js";

const servers = process.env.CRETO_SERVERS?.split(" ");
const skip = !servers && "CRETO_SERVERS names no server";

test("a payload is submitted, read, followed and proven", { skip }, async () => {
  const ledger = new Client(servers);
  const status = await ledger.submit("from JavaScript", { topic: "clients" });
  assert.equal(status.status, "final");
  const read = await ledger.payload(status.id);
  assert.equal(atob(read.data), "from JavaScript");
  for await (const record of ledger.stream({ from: status.sequence, topic: "clients" })) {
    assert.equal(record.payloads[0].id, status.id);
    break;
  }
  const page = await ledger.records({ from: status.sequence, limit: 1 });
  assert.equal(page.next, status.sequence + 1);
  const record = await ledger.record(status.sequence);
  assert.deepEqual(record, page.records[0]);
  const author = record.lanes.findIndex((height) => height > 0);
  const vertex = await ledger.vertex(author, record.lanes[author]);
  assert.ok(vertex.sequence <= record.sequence);
  assert.equal((await ledger.validators()).validators[author].id, author);
  const { idempotencyKey, validUntil } = status;
  const named = { topic: "clients", idempotencyKey, validUntil };
  const again = await ledger.submit("from JavaScript", named);
  assert.deepEqual([again.id, again.outcome], [status.id, "duplicate"]);
  const genesis = await ledger.genesis();
  assert.deepEqual(Buffer.from(genesis), readFileSync(process.env.CRETO_GENESIS));
  const receipt = verify(await ledger.receipt(status.id), genesis);
  assert.deepEqual([receipt.payload, receipt.sequence], [status.id, BigInt(status.sequence)]);
  const epochs = await fetchEpochs(ledger, genesis, { pin: receipt.pin });
  assert.deepEqual(await fetchEpochs(ledger, genesis, { known: epochs }), epochs);
  const short = await fetchProof(ledger, status.id, { short: true });
  const proof = verify(short, genesis, { epochs });
  assert.deepEqual([proof.pin, proof.timeMs], [receipt.pin, status.timeMs]);
  assert.ok(short.length < 24_000);
  assert.equal(payloadId(receipt.chainId, read), status.id);
  assert.notEqual(payloadId(receipt.chainId, { ...read, data: btoa("forged") }), status.id);
  assert.ok((await ledger.status()).sequence >= status.sequence);
  assert.equal((await ledger.evidence()).total, 0);
  await assert.rejects(ledger.evidenceFile(0), Refused);
  const ends = Buffer.from(await ledger.epochs()).readUInt32LE(0);
  assert.equal(ends, (await ledger.status()).epoch, "one end for each earlier epoch");
});

test("each payload of a batch has its own outcome", { skip }, async () => {
  const ledger = new Client(servers);
  const batch = [{ data: "YQ==", topic: "clients" }, { data: "?" }, { data: "Yg==" }];
  const [first, wrong, last] = await ledger.submitBatch(batch);
  assert.ok(wrong.status === 400 && wrong.problem.detail);
  for (const [{ payload }, data] of [[first, "YQ=="], [last, "Yg=="]]) {
    assert.equal(payload.status, "final");
    assert.equal((await ledger.payload(payload.id)).data, data);
  }
  const [again] = await ledger.submitBatch(batch);
  assert.equal(again.payload.outcome, "duplicate");
});

test("a refusal says what to do", { skip }, async () => {
  await assert.rejects(new Client(servers).payload("x"), (error) => {
    assert.ok(error instanceof Refused && error.problem.code === "bad_id");
    assert.match(error.message, /64 hexadecimal digits/);
    return true;
  });
});

const EVENTS = { "content-type": "text/event-stream" };
const OCTETS = { "content-type": "application/octet-stream" };

/** A client of a server that answers in this way, and its address, until `use` is done. */
async function withServer(answer, use) {
  const server = createServer(answer).listen(0, "127.0.0.1");
  await new Promise((resolve) => server.once("listening", resolve));
  try {
    const address = `http://127.0.0.1:${server.address().port}`;
    await use(new Client(address), address);
  } finally {
    server.closeAllConnections();
    server.close();
  }
}

test("an address or a token without meaning is refused at once", () => {
  for (const server of ["", "prod-api:8080", "ftp://prod-api", ["http://good", "http://"]]) {
    assert.throws(() => new Client(server), /is not the address of a server/);
  }
  for (const token of ["se\ncret", "s\u00e9cret"]) {
    assert.throws(() => new Client("http://nobody", { token }), (error) => {
      assert.match(error.message, /one line of ASCII/);
      return !error.message.includes(token);
    });
  }
});

test("a topic that could end a line breaks no stream", { timeout: 10_000 }, async () => {
  const record = { sequence: 7, payloads: [{ topic: "a\u2028b" }] };
  const event = `id: 7\nevent: record\ndata: ${JSON.stringify(record)}\n\n`;
  await withServer((_, answer) => answer.writeHead(200, EVENTS).end(event), async (ledger) => {
    for await (const read of ledger.stream({ from: 7 })) {
      assert.deepEqual(read, record);
      break;
    }
  });
});

test("a payload stays pending when its server goes or has too much to do", async () => {
  const failures = [
    (request) => request.destroy(),
    (_, answer) => answer.writeHead(503).end('{"code":"overloaded"}'),
  ];
  for (const fail of failures) {
    let tries = 0;
    const answerOnce = (request, answer) => {
      tries += 1;
      if (tries > 1) return fail(request, answer);
      return answer.writeHead(202).end('{"status":"pending"}');
    };
    await withServer(answerOnce, async (ledger) => {
      const status = await ledger.submit("x", { validUntil: Date.now() + 500 });
      assert.deepEqual([status.status, tries > 1], ["pending", true]);
    });
  }
});

test("a payload goes elsewhere when a disk is full or a body came too slowly", async () => {
  // The third one is that of a proxy which cannot reach the server.
  const codes = [507, 408, 521, 200];
  const next = (_, answer) => answer.writeHead(codes.shift()).end('{"status":"final"}');
  await withServer(next, async (ledger) => {
    assert.equal((await ledger.submit("x")).status, "final");
  });
});

test("a payload goes elsewhere when the others do not hear its server", async () => {
  const pending = (_, answer) => answer.writeHead(202).end('{"status":"pending"}');
  await withServer(pending, async (_, cutOff) => {
    await withServer(accept, async (_, address) => {
      const ledger = new Client([cutOff, address]);
      const status = await ledger.submit("x", { validUntil: Date.now() + 500 });
      assert.equal(status.status, "final");
    });
  });
});

test("a server that may be gone has less time at first than later", async () => {
  const limits = [];
  const { setTimeout } = globalThis;
  globalThis.setTimeout = (call, time, ...values) => {
    limits.push(time);
    return setTimeout(call, time / 50, ...values);
  };
  try {
    await withServer(() => {}, async (ledger) => {
      await assert.rejects(ledger.submit("x", { validUntil: Date.now() + 1_000 }));
    });
  } finally {
    globalThis.setTimeout = setTimeout;
  }
  // The others are pauses.
  const [first, second] = limits.filter((time) => time > 1_000);
  assert.ok(first < second, `${first} < ${second}`);
});

/** The payloads of a batch that came in a request. */
async function batched(request) {
  const { payloads } = JSON.parse(Buffer.concat(await request.toArray()));
  return payloads;
}

test("each payload of a batch is sent until it has an outcome of its own", async () => {
  const final = { status: 200, payload: { status: "final" } };
  const pending = { status: 202, payload: { status: "pending" } };
  const busy = { status: 429, problem: { code: "overloaded" } };
  const refused = { status: 413, problem: { code: "too_large" } };
  const answers = [[final, pending, refused, busy], [busy, final], [final]];
  const sent = [];
  const next = async (request, answer) => {
    sent.push(await batched(request));
    answer.end(JSON.stringify({ answers: answers[sent.length - 1] }));
  };
  const payloads = ["YQ==", "Yg==", "Yw==", "ZA=="].map((data) => ({ data }));
  await withServer(next, async (ledger) => {
    assert.deepEqual(await ledger.submitBatch(payloads), [final, final, refused, final]);
  });
  // Every try has the same names.
  assert.deepEqual(sent, [payloads, [payloads[1], payloads[3]], [payloads[1]]]);
  assert.equal(new Set(payloads.map((payload) => payload.idempotencyKey)).size, 4);
});

test("a payload of a batch stays pending when no server answers any more", async () => {
  const pending = { status: 202, payload: { status: "pending" } };
  const answers = [JSON.stringify({ answers: [pending] })];
  const once = (_, answer) => {
    const text = answers.pop();
    answer.writeHead(text ? 200 : 503).end(text);
  };
  await withServer(once, async (ledger) => {
    const payload = { data: "YQ==", validUntil: Date.now() + 300 };
    assert.deepEqual(await ledger.submitBatch([payload]), [pending]);
  });
});

test("a batch without an answer can be sent again", async () => {
  const sent = [];
  const fail = async (request, answer) => {
    sent.push(await batched(request));
    answer.destroy();
  };
  const payloads = [{ data: "YQ==", validUntil: Date.now() + 300 }];
  await withServer(fail, async (ledger) => {
    for (let tries = 0; tries < 2; tries += 1) {
      await assert.rejects(ledger.submitBatch(payloads), Unreachable);
    }
  });
  assert.ok(payloads[0].idempotencyKey && sent.length > 2);
  for (const batch of sent) assert.deepEqual(batch, payloads);
});

test("a large batch goes in parts that a slow link takes in time", async () => {
  const sent = [];
  const takeIn = async (request, answer) => {
    const batch = await batched(request);
    sent.push(batch.length);
    const answers = batch.map(({ data }) => ({ status: 200, payload: { id: data[0] } }));
    answer.end(JSON.stringify({ answers }));
  };
  await withServer(takeIn, async (ledger) => {
    const payloads = [..."abcdefgh"].map((letter) => ({ data: letter.repeat(170_000) }));
    const answers = await ledger.submitBatch(payloads);
    assert.equal(answers.map(({ payload }) => payload.id).join(""), "abcdefgh");
    assert.deepEqual(sent.splice(0), [3, 3, 2]);
    const many = Array.from({ length: 600 }, () => ({ data: "YQ==" }));
    assert.equal((await ledger.submitBatch(many)).length, 600);
    assert.deepEqual(sent, [256, 256, 88], "no request has more than a server takes");
  });
});

test("a submission that failed says how to go on with it", async () => {
  const failures = [
    [(request) => request.destroy(), true],
    [(_, answer) => answer.writeHead(503).end('{"code":"overloaded"}'), true],
    [(_, answer) => answer.writeHead(401).end('{"code":"unauthorized"}'), true],
    [(_, answer) => answer.writeHead(400).end('{"code":"bad_header"}'), false],
  ];
  for (const [fail, isNamed] of failures) {
    let name;
    const failNamed = (request, answer) => {
      name = [request.headers["idempotency-key"], request.headers["valid-until"]];
      fail(request, answer);
    };
    await withServer(failNamed, async (ledger) => {
      await assert.rejects(ledger.submit("x", { validUntil: Date.now() + 300 }), (error) => {
        assert.equal(name.every((word) => error.message.includes(word)), isNamed);
        return true;
      });
    });
  }
});

const accept = (_, answer) => answer.end('{"status":"final"}');
const idempotencyKey = "00".repeat(16);

test("a key without its time is refused", async () => {
  await withServer(accept, async (ledger) => {
    // The next call would take another time, and the payload would execute again.
    await assert.rejects(ledger.submit("x", { idempotencyKey }), /validUntil/);
    await assert.rejects(ledger.submitBatch([{ data: "eA==", idempotencyKey }]), /validUntil/);
  });
});

test("a late retry goes to the next server", async () => {
  await withServer(accept, async (_, address) => {
    const ledger = new Client(["http://127.0.0.1:1", address]);
    const status = await ledger.submit("x", { idempotencyKey, validUntil: 5 });
    assert.equal(status.status, "final");
  });
});

test("a page without TLS submits payloads, too", async () => {
  Object.defineProperty(crypto, "randomUUID", { value: undefined, configurable: true });
  try {
    await withServer(accept, async (ledger) => {
      assert.equal((await ledger.submit("x")).status, "final");
    });
  } finally {
    delete crypto.randomUUID;
  }
});

test("a stream goes on after its last record, unless that is another one now", async () => {
  const event = (sequence, chainHash) =>
    `id: ${sequence}\nevent: record\ndata: ${JSON.stringify({ sequence, chainHash })}\n\n`;
  const streams = [event(7, "a"), event(7, "a") + event(8, "b"), event(8, "c") + event(9, "d")];
  const next = (_, answer) => answer.writeHead(200, EVENTS).end(streams.shift());
  await withServer(next, async (ledger) => {
    const read = [];
    const follow = async () => {
      for await (const { sequence } of ledger.stream({ from: 7 })) read.push(sequence);
    };
    await assert.rejects(follow, OtherHistory);
    assert.deepEqual(read, [7, 8]);
  });
});

test("a stream begins elsewhere when a server gives no answer", { timeout: 15_000 }, async () => {
  const event = 'id: 7\nevent: record\ndata: {"sequence":7}\n\n';
  await withServer(() => {}, async (_, silent) => {
    const stream = (_, answer) => answer.writeHead(200, EVENTS).end(event);
    await withServer(stream, async (_, address) => {
      for await (const { sequence } of new Client([silent, address]).stream({ from: 7 })) {
        assert.equal(sequence, 7);
        break;
      }
    });
  });
});

test("a payload and its receipt are waited for at a server that is a moment behind", async () => {
  const codes = ["unknown_payload", "receipt_not_ready", "", "unknown_payload"];
  const next = (_, answer) => {
    const code = codes.shift();
    if (code) answer.writeHead(404).end(JSON.stringify({ code, detail: "not here" }));
    else answer.writeHead(200, OCTETS).end('{"status":"final"}');
  };
  await withServer(next, async (ledger) => {
    assert.equal(new TextDecoder().decode(await ledger.receipt("aa")), '{"status":"final"}');
    assert.deepEqual(await ledger.payload("aa"), { status: "final" });
  });
});

test("a large payload takes its time over a slow link, and is sent once", async () => {
  let tries = 0;
  const late = (request, answer) => {
    tries += 1;
    request.resume();
    setTimeout(() => accept(request, answer), 2_000);
  };
  await withServer(late, async (ledger) => {
    assert.equal((await ledger.submit(new Uint8Array(128 << 10))).status, "final");
  });
  assert.equal(tries, 1);
});

test("a large answer takes its time over a slow link", async () => {
  const drip = async (_, answer) => {
    answer.writeHead(200, OCTETS);
    for (const part of ["a", "b", "c"]) {
      answer.write(part);
      await new Promise((resolve) => setTimeout(resolve, 1_600));
    }
    answer.end();
  };
  await withServer(drip, async (ledger) => {
    assert.equal(new TextDecoder().decode(await ledger.receipt("aa")), "abc");
  });
});
