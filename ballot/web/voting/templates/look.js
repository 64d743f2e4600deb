// The page "Your envelope". It seals the marks of its link again, which gives the same envelope for the
// same seeds and the same voter. It shows the marks only if this envelope is in the box.
//
// The link comes from the page that is being checked, so nothing in it is believed: the voter is that of
// the code which the member enters, and marks that the count would refuse are not shown as a choice.
(() => {
  const ANSWER_MS = 20000;
  const place = document.getElementById("look");
  if (!place) return;
  const link = new Map(location.hash.slice(1).replace(/&amp;/g, "&").split("&").map(part => part.split("=")));
  history.replaceState(null, "", location.pathname + location.search);  // the link has the choice
  addEventListener("hashchange", () => {  // another link in the same tab loads no new page by itself
    if (!document.getElementById(location.hash.slice(1))) location.reload();
  });
  const secret = window.secretBallots, form = place.querySelector("form"), texts = place.dataset;
  if (!secret || !form) return;  // the page says what the browser lacks, or that voting is not open

  const say = text => { place.querySelector("[role=status]").textContent = text; };
  const linked = secret.questions.filter(({number}) => link.has(`q${number}`));
  const partsOf = ({number}) => link.get(`q${number}`).split(".");  // the marks, and two seeds
  const marksOf = question => [...envelopes.fromHex(partsOf(question)[0])];
  const isWhole = ({number}) => /^([0-9a-f]{2})+(\.[0-9a-f]{64}){2}$/.test(link.get(`q${number}`));

  // Returns the page on which the site says whether it has these envelopes, null without an answer.
  async function askSite(voter) {
    const body = new URLSearchParams({voter: voter.key, action: "status"});
    for (const question of linked) {
      const {id} = await envelopes.sealBallot(question, voter.key, marksOf(question), partsOf(question).slice(1));
      body.set(`id${question.number}`, id);
    }
    const signal = AbortSignal.timeout && AbortSignal.timeout(ANSWER_MS);
    const answer = await fetch(location.pathname.replace(/\/look$/, "") + location.search, {method: "POST", body, signal}).catch(() => null);
    return answer && answer.ok ? new DOMParser().parseFromString(await answer.text(), "text/html") : null;
  }
  // Shows what the envelope of a question has. Returns whether this is a ballot that counts.
  function showQuestion(question) {
    const section = place.querySelector(`[data-number="${question.number}"]`), note = section.querySelector(".muted");
    const problem = !linked.includes(question) ? texts.notInLink : envelopes.isValid(question.limits, marksOf(question)) ? "" : texts.notValid;
    section.hidden = false;
    if (!problem) secret.showMarks(section, question, marksOf(question));
    else [note.className, note.textContent] = ["problem", problem];
    return !problem;
  }
  // Returns what the page says first.
  async function lookInside(typed) {
    const voter = await secret.voterOf(typed.split("#").pop().split("&")[0]);  // people also paste their whole link
    if (!voter) return texts.noCode;
    const page = await askSite(voter);
    if (!page) return texts.noAnswer;
    const problem = page.querySelector("form .problem"), present = page.querySelector(".present");
    if (problem || !present) return (problem || page.querySelector("main p")).textContent;
    const open = secret.questions.filter(({number}) => page.querySelector(`[name=asked][value="${number}"]`));
    if (!linked.some(question => open.includes(question))) return texts.ended;
    if (!present.matches("[data-same]")) return present.matches("[data-other]") ? texts.other : present.textContent;
    form.remove();
    place.querySelector(".means").hidden = open.map(showQuestion).includes(false);
    return texts.inside;
  }

  document.getElementById("needs").remove();
  if (!linked.length || !linked.every(isWhole)) return say(texts.noLink);
  form.hidden = false;
  form.addEventListener("submit", async event => {
    event.preventDefault();
    const button = form.querySelector("button");
    button.disabled = true;
    say(texts.looking);
    try {
      say(await lookInside(form.querySelector("#code").value));
    } catch (error) {
      console.warn(error);
      say(secret.failed);
    }
    button.disabled = false;
  });
})();
