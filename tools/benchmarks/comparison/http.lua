-- The HTTP load, for wrk: an enqueue of 100 bytes, or for etcd a put of a new key with that value.

local VALUE_IN_BASE64 = string.rep("eHh4", 33) .. "eA=="
local count = 0

local function put()
  count = count + 1
  -- Twelve digits are valid base64 too.
  local body = string.format('{"key": "%012d", "value": "%s"}', count, VALUE_IN_BASE64)
  return wrk.format("POST", nil, nil, body)
end

function init(arguments)
  if arguments[1] == "etcd" then
    request = put
  else
    local enqueue = wrk.format("POST", nil, nil, string.rep("x", 100))
    request = function() return enqueue end
  end
end
