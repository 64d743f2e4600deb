"use strict";
// What a tab keeps of a ballot that is not cast yet, because phones load a page again by themselves.
//
// The choices are in the tab's own storage, which no other tab can clear. So they are valid only with a
// ticket: a random number in the storage that all tabs share. The tab that casts the ballot removes the
// ticket. Open tabs hear of that at once, and those that are asleep or closed when they come back.
// Choices without a valid code can be anybody's, so they share one ticket, which every ballot removes.
const kept = (() => {
  const place = `ballot ${location.pathname}`, commonPlace = `${place} anybody`, CODE_LENGTH = 16;
  let last = null, ticket = null;  // what this page has put into the two storages, or found there

  function attempt(action) {
    try {
      return action();
    } catch (error) {  // a browser that keeps nothing
      console.warn(error);
      return null;
    }
  }
  const normal = code => code.toUpperCase().replace(/[^0-9A-Z]/g, "").replace(/O/g, "0").replace(/[IL]/g, "1");
  // Members who share a device have different tickets. The shared storage outlasts the tab, so it gets only
  // a checksum of the code.
  const ticketPlace = code => `${place} ${normal(code).split("").reduce((sum, each) => (sum * 37 + each.charCodeAt(0)) % 65521, 0)}`;
  function ticketFor(code) {
    const name = normal(code).length === CODE_LENGTH ? ticketPlace(code) : commonPlace;
    const value = localStorage.getItem(name) || `${Math.random()}`;
    localStorage.setItem(name, value);
    return {name, value};
  }
  const isCastElsewhere = () => ticket !== null && attempt(() => localStorage.getItem(ticket.name)) !== ticket.value;
  function drop() {
    attempt(() => sessionStorage.removeItem(place));
    last = ticket = null;
  }

  return {
    drop,
    isCastElsewhere,
    save(ballot, isCodeWrong) {
      ticket = attempt(() => ticketFor(isCodeWrong ? "" : ballot.code));
      attempt(() => sessionStorage.setItem(place, JSON.stringify({ballot, ticket})));
      last = attempt(() => sessionStorage.getItem(place));
    },
    // Returns the ballot of the member with this link, or null. Without a code in the address, the next person
    // at this device may have opened the page, unless it only `continues`.
    load(link, continues) {
      last = attempt(() => sessionStorage.getItem(place));
      const found = attempt(() => JSON.parse(last));
      const isOwn = found && (link ? [found.ballot.link, found.ballot.code].map(normal).includes(normal(link)) : continues && !found.ballot.link);
      ticket = isOwn ? found.ticket : null;
      if (isOwn && !isCastElsewhere()) return found.ballot;
      if (isOwn || !link) drop();
      return null;
    },
    // Whether another page in this tab has changed the ballot, such as the one in another language.
    isOutdated: () => attempt(() => sessionStorage.getItem(place)) !== last,
    dropEverywhere(code) {
      drop();
      for (const name of [ticketPlace(code), commonPlace]) attempt(() => localStorage.removeItem(name));
    },
    // Calls `action` when another tab has cast a ballot in this vote, for any member.
    onCast(action) {
      addEventListener("storage", event => {
        if (event.key && event.key.startsWith(`${place} `) && event.newValue === null) action();
      });
    },
  };
})();
