// A page in Chromium that uploads by POST forms which the AWS SDK for JavaScript signed: one file by an HTML form,
// the others by fetch.
import { createPresignedPost } from '@aws-sdk/s3-presigned-post'
import { inPage } from './browser.mjs'
import { Bucket, client, files } from './sdk.mjs'
export { version } from './browser.mjs'
export { copy, delete, get, list, move } from './sdk.mjs'

export async function put (folder, prefix) {
  const target = name => createPresignedPost(client, {
    Bucket,
    Key: `${prefix}/${name}`,
    Fields: { success_action_status: '201' },
    Conditions: [['content-length-range', 0, 2 ** 30]]
  })
  await inPage(folder, await files(folder), target, async ([[first, post], ...rest]) => {
    const read = async path => await (await fetch(path)).blob()
    const form = document.createElement('form')
    Object.assign(form, { method: 'post', enctype: 'multipart/form-data', action: post.url, target: 'answer' })
    for (const [name, value] of Object.entries(post.fields)) {
      form.append(Object.assign(document.createElement('input'), { type: 'hidden', name, value }))
    }
    const chosen = new DataTransfer()
    chosen.items.add(new File([await read(first)], 'file'))
    form.append(Object.assign(document.createElement('input'), { type: 'file', name: 'file', files: chosen.files }))
    const answer = Object.assign(document.createElement('iframe'), { name: 'answer' })
    document.body.append(answer, form)
    const loaded = new Promise(resolve => answer.addEventListener('load', resolve))
    form.submit()
    await loaded
    for (const [path, { url, fields }] of rest) {
      const body = new FormData()
      for (const [name, value] of Object.entries(fields)) body.append(name, value)
      body.append('file', await read(path))
      const answer = await fetch(url, { method: 'POST', body })
      if (answer.status !== 201) throw new Error(`${path}: ${answer.status} ${await answer.text()}`)
    }
  })
}
