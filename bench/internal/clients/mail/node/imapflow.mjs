// Runs one step with ImapFlow: imapflow.mjs STEP. It uses COMPRESS and QRESYNC where the server has them.
import assert from 'node:assert'
import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { buffer } from 'node:stream/consumers'
import { promisify } from 'node:util'
import { ImapFlow } from 'imapflow'

const { IMAP, ADDRESS, PASSWORD, MAIN } = process.env
const show = (title, ...values) => console.log([`> ${title}`, ...values.map(v => JSON.stringify(v))].join('\n'))
const flags = message => [...message.flags].filter(flag => flag !== '\\Recent').sort()
const uid = { uid: true }

const steps = {
  async look (imap) {
    const mailboxes = await imap.list({ statusQuery: { messages: true, unseen: true } })
    show('mailboxes', ...mailboxes.map(m => [m.path, m.specialUse, m.subscribed, m.status.messages, m.status.unseen]))
    await imap.mailboxOpen('INBOX')
    for (const m of await imap.fetchAll('1:*', { envelope: true, bodyStructure: true, flags: true, size: true })) {
      show(`message ${m.uid}`, m.size, flags(m), m.envelope, m.bodyStructure)
    }
    for (const query of [{ seen: false }, { body: 'noodles' }, { subject: 'Köln' }, { before: '2025-02-04' },
      { or: [{ from: 'carol' }, { flagged: true }] }, { header: { 'in-reply-to': '' } }]) {
      show(`search ${JSON.stringify(query)}`, await imap.search(query, uid))
    }
    const { meta, content } = await imap.download('3', '2', uid)
    show('an attachment, in ranges', meta.filename, createHash('sha256').update(await buffer(content)).digest('hex'))
    show('quota', (await imap.getQuota()).storage.limit)
  },

  async change (imap) {
    await imap.mailboxCreate('Projects')
    await imap.mailboxCreate(['Projects', 'Pont-Évêque'])
    const draft = 'Subject: A draft\r\n\r\nNot ready.\r\n'
    show('appended', (await imap.append('Projects/Pont-Évêque', draft, ['\\Draft'], new Date('2025-03-01'))).uid)
    await imap.mailboxRename('Work/2024', 'Archive/2024')
    await imap.mailboxOpen('INBOX')
    assert(await imap.messageFlagsAdd('2,4', ['\\Seen', 'Todo'], uid))
    show('moved', ...(await imap.messageMove('7', 'Archive', uid)).uidMap)
    show('copied', ...(await imap.messageCopy('2:3', 'Work', uid)).uidMap)
    assert(await imap.messageDelete('8', uid))
    await imap.mailboxClose()
    const { uidValidity, highestModseq } = await imap.mailboxOpen('INBOX')
    writeFileSync('cache.json', JSON.stringify([uidValidity, highestModseq].map(String)))
  },

  async resync (imap) {
    const [uidValidity, changedSince] = JSON.parse(readFileSync('cache.json')).map(BigInt)
    const vanished = []
    const changed = []
    imap.on('expunge', event => vanished.push(event.uid))
    imap.on('flags', event => changed.push([event.uid, flags(event)]))
    const mailbox = await imap.mailboxOpen('INBOX', { uidValidity, changedSince })
    assert(mailbox.uidValidity === uidValidity && mailbox.qresync && vanished.length)
    show('vanished', ...vanished)
    show('changed', ...changed)
    await imap.messageFlagsAdd('9,12', ['Late'], { uid: true, unchangedSince: changedSince })
    const fetched = await imap.fetchAll('1:*', { flags: true }, { uid: true, changedSince })
    show('after a conditional STORE', ...fetched.map(m => [m.uid, flags(m)]))
  },

  async idle (imap) {
    await imap.mailboxOpen('INBOX')
    const told = once(imap, 'exists', { signal: AbortSignal.timeout(60_000) })
    imap.idle()
    await promisify(execFile)(MAIN, ['swaks', 'deliver', 'Delivered during IDLE'])
    show('told during IDLE', ...await told)
    show('last', (await imap.fetchOne('*', { envelope: true })).envelope.subject)
  }
}

if (process.argv[2] === 'version') {
  console.log(ImapFlow.version)
} else {
  const imap = new ImapFlow({ host: 'localhost', port: Number(IMAP.split(':')[1]), secure: false, doSTARTTLS: true,
    qresync: true, auth: { user: ADDRESS, pass: PASSWORD }, logger: false })
  await imap.connect()
  await steps[process.argv[2]](imap)
  await imap.logout()
}
