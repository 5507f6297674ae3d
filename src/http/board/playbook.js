// Shows the playbook of one finding, with links to other playbooks and the node's number filled in.
import { card, h, loadOverview, none, title } from './board.js';
import { members, nodeLinks } from './hosts.js';
import { mayForget } from './outage.js';

/** @typedef {{codes: string[], heading: string, text: string}} Section */

// The node serves several pages as one text. This is the start of each, up to its first section.
const INTRODUCTION = /^# .*?(?=^## )/gms;
// A line break that starts neither a paragraph nor an item of a list.
const WRAPPED_LINE = /(?<!\n)\n(?!\n|- |\d+\. ) */g;
// A Markdown link, with its label and the name of the file.
const LINK = /\[([^\]]+)\]\((?:[^)#]*\/)?([^)#/]*)[^)]*\)/g;

/** @returns {Promise<Section[]>} */
async function loadSections() {
  const text = await (await fetch(location.origin + '/dashboard/playbooks.md')).text();
  return text.replace(INTRODUCTION, '').split(/^## /m).slice(1).map(part => {
    const [heading] = part.split('\n');
    return { codes: heading.replace(/[`,:]/g, '').split(' '), heading: heading.replaceAll('`', ''), text: part.slice(heading.length).trim() };
  });
}

/**
 * Replaces N where it means the finding's own node. In other commands it means another node.
 * @param {string} command
 * @param {string} code
 * @param {number} [node]
 * @returns {string}
 */
function withNode(command, code, node) {
  if (!node) return command;
  const verb = code === 'node_down' && mayForget(node) ? 'forget' : 'drain';
  return command.replace(`cluster ${verb} N`, `cluster ${verb} ${node}`);
}

/**
 * @param {string} code A finding's code.
 * @param {string} [number] The node that the finding is about.
 * @returns {Promise<Array>}
 */
export async function playbook(code, number) {
  const [sections, { findings }] = await Promise.all([loadSections(), loadOverview()]);
  const section = sections.find(one => one.codes.includes(code));
  if (!section) return [card(code, none('There is no playbook for this finding.'))];
  const down = members().filter(one => one.down).map(one => one.id);
  const finding = findings.find(one => one.code === code && (!one.node || !number || one.node === Number(number)));
  const node = Number(number) || finding?.node || (code === 'node_down' && down.length === 1 ? down[0] : undefined);
  const literal = text => sections.some(one => one !== section && one.codes.includes(text))
    ? h('a', { href: '#/playbook/' + text }, h('code', {}, text))
    : h('code', {}, withNode(text, code, node));
  // The node does not serve the manual, so a link becomes the name of its page.
  const text = section.text.replace(WRAPPED_LINE, ' ').replace(LINK, (_, label, page) => page ? `${label} (${page})` : label);
  return [card(finding ? title(finding) : code === 'busy' ? 'One key or client causes much of the load' : section.heading,
    h('p', { class: 'book' }, text.split('`').map((part, index) => index % 2 ? literal(part) : part)),
    down.length > 0 && h('p', { class: 'hint' }, 'Down now: ', nodeLinks(down)))];
}
