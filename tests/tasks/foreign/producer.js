// Prints task messages with JSON.stringify: node producer.js > node.jsonl
const photo = Buffer.from([0xfb, 0xff, 0x00, 0x01]);
const at = new Date(Date.UTC(2030, 0, 31, 7, 30, 0, 123));
const order = {price: (19.9).toFixed(2), tags: [], labels: {}, counts: {7: 2.0}, note: undefined};
for (const message of [
  {task: "ping", args: undefined},
  {task: "mail", args: ["Zoë <😀>\u2028"], kwargs: null},
  {task: "order", kwargs: {order}},
  {task: "count", args: [1e21]},
  {task: "remind", args: [at, -90, at.toISOString().slice(0, 10)]},
  {task: "upload", args: [photo, photo.toString("base64url"), Buffer.alloc(0)]},
  {task: "paint", args: ["red"]},
]) console.log(JSON.stringify(message));
