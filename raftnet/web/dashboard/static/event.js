// The forms that send a workflow the events that it waits for.

import {act} from "./acting.js";
import {get} from "./ask.js";
import {h} from "./dom.js";
import {say} from "./notices.js";
import {encode, isUnnameable, name, visible} from "./text.js";

const CONFLICT = 409;
const NAME_MAX = 200; // characters; the server shortens a longer name of a step

function jsonProblem(text) {
  try {
    JSON.parse(text);
    return "";
  } catch (error) {
    const advice = 'Write it as in "yes", 20 or {"amount": 20}.';
    return `The value is not valid JSON (${visible(error.message)}). ${advice}`;
  }
}

// The refusal has several possible causes, which only the job itself can tell apart.
async function explainRefusal(path, id, event) {
  const job = await get(`page/queues/${path}/jobs/${id}`).catch(() => null);
  const hasEnded = job && (!job.message || job.state === "dead");
  const cause = hasEnded ? visible(job.status) : "already has it, or has stopped waiting for it";
  say(`The event "${visible(event)}" was not sent: job ${id} ${cause}.`, true);
}

// Returns a function that draws the forms of a job. `reload` reads the job again.
export function eventForms(path, id, redraw, reload) {
  const problems = new Map(); // by event

  async function send(event, form) {
    // The text is sent as it was typed, because JavaScript would round large numbers.
    const body = form.elements.value.value.trim() || "null";
    const problem = jsonProblem(body);
    problems.set(event, problem);
    redraw();
    if (problem) return;
    const response = await act(
      "Send event",
      "POST",
      `queues/${path}/jobs/${id}/events/${encode(event)}`,
      {
        body,
        done: () => `Sent the event "${visible(event)}" to job ${id}.`,
        refused: ({status}) => status === CONFLICT,
      },
    );
    if (response?.ok) form.reset();
    if (response?.status === CONFLICT) await explainRefusal(path, id, event);
    reload();
  }

  // The field has no `value` property, so a redraw leaves the typed text alone.
  function form(event, canSend) {
    if (isUnnameable(event) || [...event].length > NAME_MAX) {
      const advice = " cannot be sent from the dashboard. Use the command raftnet send.";
      return h("p", {key: event, class: "about"}, "The event ", name(visible(event)), advice);
    }
    const problem = problems.get(event);
    const onsubmit = submission => {
      submission.preventDefault();
      send(event, submission.target);
    };
    return h(
      "form",
      {key: event, class: "send", onsubmit},
      h(
        "label",
        {class: "grows"},
        h("span", {}, "Value of ", h("b", {}, name(visible(event))), " as JSON"),
        h("textarea", {
          name: "value",
          rows: 2,
          placeholder: "null",
          spellcheck: "false",
          autocapitalize: "off",
          "aria-invalid": problem ? "true" : null,
          disabled: !canSend,
        }),
      ),
      h("button", {class: "main", disabled: !canSend}, "Send event"),
      problem ? h("p", {class: "error", role: "alert"}, problem) : null,
    );
  }

  return (job, canAct) => {
    const awaited = job.steps.filter(step => step.takes_event);
    if (!awaited.length) return null;
    return h(
      "section",
      {key: "events", class: "send-events"},
      h("h2", {}, "Send an event"),
      awaited.map(step => form(step.name, canAct)),
    );
  };
}
