// The JavaScript SDK as a client of raftnet. long_with_javascript.py runs this, with the endpoint
// and a token's credentials in the environment, and the npm prefix as the argument.

import assert from "node:assert/strict";
import {createHash} from "node:crypto";
import {createRequire} from "node:module";
import {join} from "node:path";
import {setTimeout as sleep} from "node:timers/promises";

const require = createRequire(join(process.argv[2], "index.js"));
const sdk = require("@aws-sdk/client-sqs");
const {Consumer} = require("sqs-consumer");

const BODY = 'é 😀 "<&>\\\t\r\n';
const ATTRIBUTES = {
  // not sorted, and the upper-case name comes first in the digest
  name: {DataType: "String", StringValue: "café 😀"},
  Total: {DataType: "Number.euro", StringValue: "12.5"},
  count: {DataType: "Number", StringValue: "-3"},
  image: {DataType: "Binary", BinaryValue: Uint8Array.of(0, 255, 128)},
};
const TRACE = {AWSTraceHeader: {DataType: "String", StringValue: "Root=1-5759e988"}};

const connect = options => new sdk.SQS({maxAttempts: 1, ...options});
const sqs = connect();

// Compute the digest of attributes as the Java SDK does. The JavaScript SDK checks only bodies.
function attributesMd5(attributes) {
  const hash = createHash("md5");
  const add = value => {
    const bytes = Buffer.from(value);
    const length = Buffer.alloc(4);
    length.writeUInt32BE(bytes.length);
    hash.update(length).update(bytes);
  };
  for (const name of Object.keys(attributes).sort()) {
    const {DataType, StringValue, BinaryValue} = attributes[name];
    add(name);
    add(DataType);
    hash.update(Uint8Array.of(BinaryValue ? 2 : 1));
    add(BinaryValue ?? StringValue);
  }
  return hash.digest("hex");
}

async function create(name, given = {}) {
  const Attributes = name.endsWith(".fifo") ? {FifoQueue: "true", ...given} : given;
  return (await sqs.createQueue({QueueName: `shop-${name}`, Attributes})).QueueUrl;
}

async function receive(QueueUrl, options) {
  const answer = await sqs.receiveMessage({
    QueueUrl,
    MaxNumberOfMessages: 10,
    MessageAttributeNames: ["All"],
    MessageSystemAttributeNames: ["All"],
    ...options,
  });
  return answer.Messages ?? [];
}

async function assertEmpty(QueueUrl) {
  const AttributeNames = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"];
  const {Attributes} = await sqs.getQueueAttributes({QueueUrl, AttributeNames});
  assert.deepEqual(Object.values(Attributes), ["0", "0"]);
}

function assertAttributes(message, wanted) {
  assert.deepEqual(message.MessageAttributes, wanted);
  assert.equal(message.MD5OfMessageAttributes, attributesMd5(wanted));
}

async function deleteAll(QueueUrl, messages) {
  const Entries = messages.map(({ReceiptHandle}, index) => ({Id: `${index}`, ReceiptHandle}));
  const {Successful} = await sqs.deleteMessageBatch({QueueUrl, Entries});
  assert.deepEqual(
    Successful.map(({Id}) => Id),
    Entries.map(({Id}) => Id),
  );
}

async function singleMessages() {
  for (const [name, ids] of [
    ["single", {}],
    ["single.fifo", {MessageGroupId: "g", MessageDeduplicationId: "d"}],
  ]) {
    const QueueUrl = await create(name);
    const sent = await sqs.sendMessage({
      QueueUrl,
      MessageBody: BODY,
      MessageAttributes: ATTRIBUTES,
      MessageSystemAttributes: TRACE,
      ...ids,
    });
    assert.equal(sent.MD5OfMessageAttributes, attributesMd5(ATTRIBUTES));
    assert.equal(sent.MD5OfMessageSystemAttributes, attributesMd5(TRACE));
    const [first] = await receive(QueueUrl, {WaitTimeSeconds: 20});
    assert.deepEqual([first.MessageId, first.Body], [sent.MessageId, BODY]);
    assertAttributes(first, ATTRIBUTES);
    await sqs.changeMessageVisibility({
      QueueUrl,
      ReceiptHandle: first.ReceiptHandle,
      VisibilityTimeout: 0,
    });
    const [second] = await receive(QueueUrl, {MessageAttributeNames: ["image"]});
    assertAttributes(second, {image: ATTRIBUTES.image}); // the digest is of those returned
    assert.equal(second.Attributes.ApproximateReceiveCount, "2");
    await sqs.deleteMessage({QueueUrl, ReceiptHandle: second.ReceiptHandle});
    await assertEmpty(QueueUrl);
  }
}

async function batches() {
  const QueueUrl = await create("batch");
  const valid = [..."012345678"].map(Id => ({
    Id,
    MessageBody: BODY + Id,
    MessageAttributes: ATTRIBUTES,
  }));
  const sent = await sqs.sendMessageBatch({
    QueueUrl,
    Entries: [{Id: "bad", MessageBody: "\0"}, ...valid],
  });
  assert.deepEqual(
    sent.Failed.map(({Id, Code, SenderFault}) => [Id, Code, SenderFault]),
    [["bad", "InvalidMessageContents", true]],
  );
  assert.deepEqual(
    sent.Successful.map(entry => [entry.Id, entry.MD5OfMessageAttributes]),
    valid.map(({Id}) => [Id, attributesMd5(ATTRIBUTES)]),
  );
  const messages = await receive(QueueUrl);
  assert.deepEqual(
    messages.map(({Body}) => Body),
    valid.map(({MessageBody}) => MessageBody),
  );
  for (const message of messages) assertAttributes(message, ATTRIBUTES);
  await deleteAll(QueueUrl, messages);
  await assertEmpty(QueueUrl);
}

async function fifoOrderAndDeduplication() {
  const QueueUrl = await create("batch.fifo");
  const Entries = ["a1", "a2", "b1", "a3", "b2"].map(Id => ({
    Id,
    MessageBody: Id,
    MessageGroupId: Id[0],
    MessageDeduplicationId: Id,
    MessageAttributes: ATTRIBUTES,
  }));
  const {Successful} = await sqs.sendMessageBatch({QueueUrl, Entries});
  assert.deepEqual((await sqs.sendMessageBatch({QueueUrl, Entries})).Successful, Successful);
  for (const wanted of [["a1", "a2"], ["b1", "b2"], ["a3"]]) {
    const messages = await receive(QueueUrl, {MaxNumberOfMessages: 2});
    assert.deepEqual(
      messages.map(({Body}) => Body),
      wanted,
    );
    for (const message of messages) {
      const {MessageGroupId, MessageDeduplicationId, SequenceNumber} = message.Attributes;
      assert.deepEqual(
        [MessageGroupId, MessageDeduplicationId, SequenceNumber],
        [
          message.Body[0],
          message.Body,
          Successful.find(({Id}) => Id === message.Body).SequenceNumber,
        ],
      );
      assertAttributes(message, ATTRIBUTES);
    }
    await deleteAll(QueueUrl, messages);
  }
  await assertEmpty(QueueUrl);
}

async function typedErrors() {
  const QueueUrl = await create("errors");
  const rejects = (call, type, name, Code = name) =>
    assert.rejects(call, error => {
      assert.ok(error instanceof type, error);
      assert.deepEqual([error.name, error.Code, error.$fault], [name, Code, "client"]);
      assert.match(error.message, /^\S.* .*$/);
      return true;
    });
  const modelled = (call, name, Code) => rejects(call, sdk[name], name, Code);
  const common = (call, name) => rejects(call, sdk.SQSServiceException, name);

  await modelled(
    sqs.getQueueUrl({QueueName: "shop-missing"}),
    "QueueDoesNotExist",
    "AWS.SimpleQueueService.NonExistentQueue",
  );
  await modelled(
    sqs.createQueue({QueueName: "shop-errors", Attributes: {DelaySeconds: "1"}}),
    "QueueNameExists",
    "QueueAlreadyExists",
  );
  await modelled(
    sqs.sendMessageBatch({QueueUrl, Entries: []}),
    "EmptyBatchRequest",
    "AWS.SimpleQueueService.EmptyBatchRequest",
  );
  await modelled(
    sqs.removePermission({QueueUrl, Label: "x"}),
    "UnsupportedOperation",
    "AWS.SimpleQueueService.UnsupportedOperation",
  );
  await modelled(sqs.sendMessage({QueueUrl, MessageBody: "\0"}), "InvalidMessageContents");
  await modelled(sqs.deleteMessage({QueueUrl, ReceiptHandle: "?"}), "ReceiptHandleIsInvalid");
  await common(
    sqs.sendMessage({QueueUrl, MessageBody: "x".repeat(2 ** 20 + 1)}),
    "InvalidParameterValue",
  );
  await common(
    sqs.sendMessage({QueueUrl, MessageBody: "x".repeat(9 * 2 ** 20)}),
    "InvalidParameterValue",
  );
  await common(sqs.createQueue({QueueName: "bank"}), "AccessDenied");
  const credentials = {accessKeyId: process.env.AWS_ACCESS_KEY_ID, secretAccessKey: "wrong"};
  await common(connect({credentials}).listQueues({}), "SignatureDoesNotMatch");
  await common(connect({systemClockOffset: -3_600_000}).listQueues({}), "RequestExpired");
  await assertEmpty(QueueUrl);
}

// Let sqs-consumer run a job that outlasts the visibility timeout of 1 s, and check that it runs
// once. The consumer stops at its first empty receive, or when the job is delivered again.
async function runSlowJob(name, attributes) {
  const queueUrl = await create(name, {VisibilityTimeout: "1", ...attributes});
  await sqs.sendMessage({QueueUrl: queueUrl, MessageBody: "slow"});
  let runs = 0;
  const consumer = Consumer.create({
    queueUrl,
    sqs,
    waitTimeSeconds: 1,
    async handleMessage(job) {
      runs += 1;
      await sleep(1500);
      return job;
    },
  });
  await new Promise((resolve, reject) => {
    consumer.on("empty", resolve).on("error", reject).on("processing_error", reject);
    consumer.on("message_processed", () => runs > 1 && resolve());
    consumer.start();
  }).finally(() => consumer.stop());
  assert.equal(runs, 1);
  await assertEmpty(queueUrl);
}

async function aSlowJobRunsOnce() {
  await runSlowJob("slow");
}

async function aSlowJobLeavesNoDeadLetter() {
  const QueueUrl = await create("dead");
  const {Attributes} = await sqs.getQueueAttributes({QueueUrl, AttributeNames: ["QueueArn"]});
  await runSlowJob("slow-once", {
    RedrivePolicy: JSON.stringify({deadLetterTargetArn: Attributes.QueueArn, maxReceiveCount: 1}),
  });
  await assertEmpty(QueueUrl);
}

// The other steps rely on the SDK's check of body digests. Show that it is active.
async function wrongDigestsThrow() {
  const QueueUrl = await create("digests");
  const client = connect();
  client.middlewareStack.add(
    next => async request => {
      const result = await next(request);
      const {output} = result;
      for (const each of output.Successful ?? output.Messages ?? [output]) {
        each.MD5OfBody = each.MD5OfMessageBody = "0".repeat(32);
      }
      return result;
    },
    {step: "build"},
  );
  await assert.rejects(client.sendMessage({QueueUrl, MessageBody: "x"}), /InvalidChecksumError/);
  await assert.rejects(
    client.sendMessageBatch({QueueUrl, Entries: [{Id: "a", MessageBody: "x"}]}),
    /Invalid MD5/,
  );
  await assert.rejects(client.receiveMessage({QueueUrl}), /Invalid MD5/);
}

console.log(
  `@aws-sdk/client-sqs ${require("@aws-sdk/client-sqs/package.json").version}, ` +
    `Node ${process.version}`,
);
for (const step of [
  singleMessages,
  batches,
  fifoOrderAndDeduplication,
  typedErrors,
  aSlowJobRunsOnce,
  aSlowJobLeavesNoDeadLetter,
  wrongDigestsThrow,
]) {
  await step();
  console.log(`ok ${step.name}`);
}
