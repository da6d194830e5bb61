// A page in Chromium that uploads and downloads by URLs which the AWS SDK for JavaScript presigned.
import { execFileSync } from 'node:child_process'
import { createReadStream, createWriteStream } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { createServer } from 'node:http'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { GetObjectCommand, PutBucketCorsCommand, PutObjectCommand } from '@aws-sdk/client-s3'
import { getSignedUrl } from '@aws-sdk/s3-request-presigner'
import puppeteer from 'puppeteer-core'
import { Bucket, client, files, list } from './sdk.mjs'
export { copy, delete, list, move } from './sdk.mjs'

export const version = () => execFileSync('chromium', ['--version'], { encoding: 'utf8' }).match(/[\d.]+/)

// inPage has a page of http://localhost call f with pairs of a path, at which the folder's files can be read and
// written, and the target of each name: a presigned URL or form.
export async function inPage (folder, names, target, f) {
  const server = createServer(async (request, answer) => {
    const path = join(folder, decodeURIComponent(request.url))
    if (request.url === '/') answer.setHeader('content-type', 'text/html').write('<link rel=icon href="data:,">')
    else if (request.method === 'GET') await pipeline(createReadStream(path), answer)
    else {
      await mkdir(dirname(path), { recursive: true })
      await pipeline(request, createWriteStream(path))
    }
    answer.end()
  }).listen(0, '127.0.0.1')
  await new Promise(resolve => server.once('listening', resolve))
  const origin = `http://localhost:${server.address().port}`
  await client.send(new PutBucketCorsCommand({
    Bucket,
    CORSConfiguration: { CORSRules: [{ AllowedOrigins: [origin], AllowedMethods: ['GET', 'PUT', 'POST'], AllowedHeaders: ['*'] }] }
  }))
  const browser = await puppeteer.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'], protocolTimeout: 0 })
  try {
    const page = await browser.newPage()
    await page.goto(origin)
    const pairs = await Promise.all(names.map(async name => [encodeURIComponent(name), await target(name)]))
    await page.evaluate(f, pairs)
  } finally {
    await browser.close()
    server.close()
  }
}

export async function put (folder, prefix) {
  const target = name => getSignedUrl(client, new PutObjectCommand({ Bucket, Key: `${prefix}/${name}` }))
  await inPage(folder, await files(folder), target, async pairs => {
    for (const [path, url] of pairs) {
      const body = await (await fetch(path)).blob()
      const answer = await fetch(url, { method: 'PUT', body })
      if (!answer.ok) throw new Error(`${path}: ${answer.status} ${await answer.text()}`)
    }
  })
}

export async function get (prefix, folder) {
  const target = name => getSignedUrl(client, new GetObjectCommand({ Bucket, Key: `${prefix}/${name}` }))
  await inPage(folder, await list(prefix), target, async pairs => {
    for (const [path, url] of pairs) {
      const answer = await fetch(url)
      if (!answer.ok) throw new Error(`${path}: ${answer.status} ${await answer.text()}`)
      await fetch(path, { method: 'POST', body: await answer.blob() })
    }
  })
}
