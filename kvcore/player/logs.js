// Draws the servers' Raft logs, in the style of `kvcore.lab.logs`.

const ENTRY_NOTES = dictionary({
  "no-op": " (each leader begins its term with one)",
  members: " (the list of the bucket's servers)",
  "set date": " (the leader's clock time, for a replica that has restarted or joined)",
  expire: " (it removes values that have reached their TTL)",
});
const [NOT_SYNCED, BADGE_FONT, MAX_TEXT_WIDTH] = ["not on disk", "bold 11px", 120];
const TERM_TINTS_COUNT = 6; // as in palette.py
const [LOGS_TOP, LOGS_LEFT, ROW_HEIGHT, ENTRY_HEIGHT, ENTRY_GAP, ELLIPSIS_WIDTH] = [
  22, 38, 56, 36, 7, 16,
];

const termTint = (term) => (term > 0 ? `term${((term - 1) % TERM_TINTS_COUNT) + 1}` : "boxed");

// Return what an entry's text means. Any text but a write's names one of the server's own commands.
function explainEntry(text) {
  if (text.endsWith(" ✕")) return " (a delete or purge)";
  const isCommand = text && !text.includes("=") && !text.endsWith("…");
  return ENTRY_NOTES[text] ?? (isCommand ? " (the server's own command, not a put)" : "");
}

class LogView {
  constructor(playback, svg) {
    this.playback = playback;
    this.svg = svg;
  }

  draw(group, width, chosen, step) {
    const { servers, texts, events } = this.playback.recording;
    const replicas = this.playback.replicas(group);
    const names = servers.filter((name) => replicas[name]?.role);
    this.textOf = (index, term) => texts[group]?.[`${index}.${term}`] ?? "";
    this.revisions = this.playback.state.groups?.[group]?.revisions ?? {};
    this.showsRevisions = events.some(({ kind }) => kind === "violation"); // which cites them
    this.citedNumbers =
      step.kind === "violation" ? (step.caption.match(/ \d+/g) ?? []).map(Number) : [];
    this.chosen = chosen;
    const columns = this.placeColumns(
      names.map((name) => replicas[name]),
      width,
    );
    this.svg.setAttribute("width", width);
    this.svg.setAttribute("height", LOGS_TOP + servers.length * ROW_HEIGHT);
    fill(this.svg, [
      html`<g><text y="13" class="bold">Logs</text><path d="M47 2v14" class="commit"/>
        <text x="54" y="13" class="small follower">the server knows: committed up to here</text></g>`,
      ...names.flatMap((name, row) =>
        this.renderRow(name, replicas[name], columns, LOGS_TOP + row * ROW_HEIGHT),
      ),
    ]);
  }

  // Choose the indexes that fit: the first conflict, the revisions that a violation cites, each
  // log's end and what follows it, then the newest.
  placeColumns(replicas, width) {
    const termsAt = (index, part = "log") => [
      ...new Set(replicas.map((replica) => replica[part]?.[index]).filter(Boolean)),
    ];
    const known = replicas.flatMap((replica) => [
      ...Object.keys(replica.log ?? {}),
      ...Object.keys(replica.truncated ?? {}),
    ]);
    const indexes = [...new Set(known.map(Number))].sort((a, b) => b - a);
    const conflict = indexes.findLast((index) => termsAt(index).length > 1);
    const revisionsAt = (index) => termsAt(index).map((term) => this.revisions[`${index}.${term}`]);
    const cited = indexes.filter((index) =>
      revisionsAt(index).some((each) => this.citedNumbers.includes(each)),
    );
    const ends = replicas.map(({ last }) => last).sort((a, b) => b - a);
    let columns = [];
    const wanted = [
      conflict,
      ...cited.reverse(),
      ...ends,
      ...ends.map((last) => last + 1),
      ...indexes,
    ];
    for (const index of new Set(wanted)) {
      if (!indexes.includes(index)) continue;
      let [right, previous] = [LOGS_LEFT, 0];
      const added = {
        index,
        width: this.measureColumn(index, termsAt(index), replicas),
        newestTerm: Math.max(...termsAt(index)),
      };
      const wider = [...columns, added]
        .sort((a, b) => a.index - b.index)
        .map((column) => {
          const hasGap = column.index > previous + 1;
          const x = right + (hasGap ? ELLIPSIS_WIDTH : 0);
          [right, previous] = [x + column.width + ENTRY_GAP, column.index];
          return { ...column, x, hasGap };
        });
      if (right > width && columns.length) break;
      columns = wider;
    }
    return columns;
  }

  measureColumn(index, terms, replicas) {
    const widths = terms.flatMap((term) => [
      measureText(`#${index} term ${term}`, "11px") + 2,
      Math.min(MAX_TEXT_WIDTH, measureText(this.textOf(index, term), LABEL_FONT)),
    ]);
    for (const replica of replicas) {
      const badge = this.labelRemoved(replica, index);
      const width = Math.min(MAX_TEXT_WIDTH, measureText(badge, BADGE_FONT));
      if (badge) widths.push(this.measureIndent(replica, index) + width);
    }
    if (this.showsRevisions && terms.length > 1)
      widths.push(measureText("↑ rev 00, conflict", "11px"));
    return Math.ceil(12 + Math.max(...widths));
  }

  isSynced(replica, index) {
    const isFirst = this.textOf(index, replica.log[index]) === "members"; // a log begins on disk
    return isFirst || index <= (replica.synced ?? 0);
  }

  // Return the badge of a removed entry, or "". Its one cross stands for the removal.
  labelRemoved(replica, index) {
    const term = replica.truncated?.[index];
    if (!term || term === replica.log?.[index]) return "";
    const text = this.textOf(index, term).replace(/^✗ /, "");
    return `× ${text.replace(/(.*) ✕$/, "delete $1") || `#${index}`}`;
  }

  // A badge shares the line below an entry with the remark that it is not on disk.
  measureIndent(replica, index) {
    const isShared = replica.log?.[index] && !this.isSynced(replica, index);
    return isShared ? measureText(NOT_SYNCED, "11px") + 8 : 0;
  }

  renderRow(name, replica, columns, y) {
    const isUp = this.playback.status(name) === "up";
    let [color, sign] = ["", ""];
    if (!isUp) [color, sign] = ["lost", "×"];
    else if (replica.role === "leader") [color, sign] = ["leader", "▲"];
    const committed = columns.findLast(({ index }) => index <= replica.commit);
    const isInGap = (replica.commit ?? 0) > (committed?.index ?? 0);
    const commitX =
      (committed ? committed.x + committed.width + ENTRY_GAP : LOGS_LEFT) -
      ENTRY_GAP / 2 +
      (isInGap ? ELLIPSIS_WIDTH : 0);
    const gaps = columns.filter(
      ({ hasGap, index }, column) =>
        hasGap &&
        (replica.truncated?.[index - 1] || replica.last > (columns[column - 1]?.index ?? 0)),
    );
    const end = columns.at(-1);
    if (replica.last > end?.index) gaps.push({ x: end.x + end.width + ENTRY_GAP + ELLIPSIS_WIDTH });
    return [
      html`<text y="${y + 22}" class="bold ${color}">${name}${sign}</text>`,
      ...gaps.map(
        ({ x }) => html`<text x="${x - ELLIPSIS_WIDTH - 1}" y="${y + 20}" class="small">…</text>`,
      ),
      ...columns
        .flatMap((column) => [
          this.renderEntry(name, replica, column, y),
          this.renderRemoved(name, replica, column, y),
        ])
        .filter(Boolean),
      html`<path d="M${commitX} ${y - 2}v${ENTRY_HEIGHT + 4}" class="commit" data-of="${name}"/>`,
    ];
  }

  renderEntry(server, replica, { index, x, width, newestTerm }, y) {
    const term = replica.log?.[index];
    if (!term) return null;
    const [key, text] = [`entry ${server} ${index}`, this.textOf(index, term)];
    const isConflict = term < newestTerm;
    const isCommitted = index <= (replica.commit ?? 0);
    const isSynced = this.isSynced(replica, index);
    const revision = isCommitted && this.revisions[`${index}.${term}`];
    const description = [
      `#${index} ${text || "an entry"}${explainEntry(text)}, of term ${term}.`,
      `${server} ${isCommitted ? "knows that" : "doesn't know whether"} it is committed.`,
      revision && `It was stored as revision ${revision}.`,
      !isSynced && "It is not on disk yet, so a power cut could lose it.",
      isConflict && "Another server has an entry of a later term here.",
      text.startsWith("✗") && "The write changed nothing: it was rejected, or a duplicate.",
    ]
      .filter(Boolean)
      .join(" ");
    let [remark, color] = [revision && this.showsRevisions ? `↑ rev ${revision}` : "", "follower"];
    const hasBadge = this.labelRemoved(replica, index);
    if (hasBadge) remark = "";
    if (isConflict && !hasBadge)
      [remark, color] = [remark ? `${remark}, conflict` : "↑ conflict", "lost"];
    else if (!isSynced) [remark, color] = [NOT_SYNCED, "unknown"];
    return html`<g ${selectable(key, description, this.chosen === key)} transform="translate(${x} ${y})">
      <rect width="${width}" height="${isCommitted ? ENTRY_HEIGHT : 17}" rx="3" class="${termTint(term)}"/>
      <rect width="${width}" height="${ENTRY_HEIGHT}" rx="3" class="entry ${isCommitted ? "" : "dashed"}"/>
      <text x="6" y="13" class="small">#${index}</text>
      <text x="${width - 6}" y="13" class="small" text-anchor="end">term ${term}</text>
      <text x="6" y="30" class="bold">${clipText(text, width - 12, LABEL_FONT)}</text>
      <text x="4" y="47" class="small ${color}">${remark}</text></g>`;
  }

  renderRemoved(server, replica, { index, x, width }, y) {
    const badge = this.labelRemoved(replica, index);
    if (!badge) return null;
    const [term, indent] = [replica.truncated[index], this.measureIndent(replica, index)];
    const [key, text] = [`removed ${server} ${index}`, this.textOf(index, term)];
    const description = `#${index} ${text || "an entry"}, of term ${term}, was truncated from the log of ${server}, or lost with its unsynced writes.`;
    return html`<g ${selectable(key, description, this.chosen === key)} transform="translate(${x + indent} ${y + (replica.log?.[index] ? ENTRY_HEIGHT : 10)})">
      <rect width="${width - indent}" height="15" rx="3" class="lost"/>
      <text x="4" y="11" class="small bold ground">${clipText(badge, width - indent - 8, BADGE_FONT)}</text></g>`;
  }
}
