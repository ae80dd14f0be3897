-- The loads of long_cost.py, for wrk. Arguments: the load's name, a queue, and an id for this run.
--
-- wrk does not tell which connection asks for a request. So all connections share the work of a
-- cycle: each acknowledges a leased message if there is one, else leases a message if one is known
-- to be ready, and else enqueues one.

local BODY = string.rep("x", 100)
local load
local ready = 0         -- enqueued messages that no connection has asked for
local receipts = {}     -- of leased messages

local function http_load(queue, consume)
  local path = "/queues/" .. queue
  local enqueue = wrk.format("POST", path, {}, BODY)
  local lease = consume and wrk.format("POST", path .. consume, {}, "")
  return {
    enqueue = function() return enqueue end,
    lease = lease and function() return lease end,
    ack = function(receipt) return wrk.format("POST", "/ack/" .. receipt, {}, "") end,
    is_enqueued = function(status) return status == 201 end,
    receipt = function(headers) return headers["Receipt"] end,
  }
end

local function sqs_load(queue, run, wait_s)
  local url = "http://localhost/000000000000/" .. queue
  local count = 0
  -- As an SDK does, this gives each request its own invocation id and signature.
  local function call(operation, fields)
    local body = string.format('{"QueueUrl": "%s", %s}', url, fields)
    count = count + 1
    local id = string.format("%s%012d", run, count)
    return "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-amz-json-1.0\r\n"
      .. "X-Amz-Target: AmazonSQS." .. operation .. "\r\nUser-Agent: costloads/1 os/linux\r\n"
      .. "Accept-Encoding: identity\r\nX-Amz-Date: 20270101T000000Z\r\nx-amzn-query-mode: true\r\n"
      .. "amz-sdk-request: attempt=1; max=3\r\namz-sdk-invocation-id: " .. id .. "\r\n"
      .. "Authorization: AWS4-HMAC-SHA256 Credential=x/20270101/us-east-1/sqs/aws4_request, "
      .. "SignedHeaders=content-type;host;x-amz-date;x-amz-target, Signature=" .. id .. "\r\n"
      .. "Content-Length: " .. #body .. "\r\n\r\n" .. body
  end
  return {
    enqueue = function() return call("SendMessage", '"MessageBody": "' .. BODY .. '"') end,
    lease = wait_s and function()
      return call("ReceiveMessage", '"WaitTimeSeconds": ' .. wait_s)
    end,
    ack = function(receipt)
      return call("DeleteMessage", '"ReceiptHandle": "' .. receipt .. '"')
    end,
    is_enqueued = function(_, body) return body:find("MD5OfMessageBody", 1, true) end,
    receipt = function(_, body) return body:match('"ReceiptHandle": "([^"]+)"') end,
  }
end

local function note_response(status, headers, body)
  if load.is_enqueued(status, body) then
    ready = ready + 1
  else
    receipts[#receipts + 1] = load.receipt(headers, body)
  end
end

function init(arguments)
  local name, queue, run = arguments[1], arguments[2], arguments[3]
  load = ({
    ["http-enqueue"] = http_load(queue),
    ["http-take"] = http_load(queue, "/take"),
    ["http-lease"] = http_load(queue, "/lease"),
    ["sqs-send"] = sqs_load(queue, run),
    ["sqs-cycle"] = sqs_load(queue, run, 0),
    ["sqs-long-poll"] = sqs_load(queue, run, 20),
  })[name]
  if load.lease then      -- wrk is faster if it need not pass the responses on
    response = note_response
  end
end

function request()
  if #receipts > 0 then
    return load.ack(table.remove(receipts))
  end
  if ready > 0 then
    ready = ready - 1
    return load.lease()
  end
  return load.enqueue()
end
