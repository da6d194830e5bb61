// The AWS SDK for JavaScript, version 3, with its managed uploads.
import { createReadStream, createWriteStream } from 'node:fs'
import { mkdir, readdir } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { dirname, join, relative } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { CopyObjectCommand, DeleteObjectsCommand, GetObjectCommand, paginateListObjectsV2, S3Client }
  from '@aws-sdk/client-s3'
import { Upload } from '@aws-sdk/lib-storage'

export const Bucket = process.env.BUCKET
export const client = new S3Client({ forcePathStyle: true })

export const version = () => [createRequire(import.meta.url)('@aws-sdk/client-s3/package.json').version]

// each awaits a function of every item, 16 at a time.
export async function each (items, f) {
  const left = items.values()
  await Promise.all(Array.from({ length: 16 }, async () => { for (const item of left) await f(item) }))
}

export async function files (folder) {
  const entries = await readdir(folder, { recursive: true, withFileTypes: true })
  return entries.filter(e => e.isFile()).map(e => relative(folder, join(e.parentPath, e.name)))
}

export async function put (folder, prefix) {
  await each(await files(folder), name => new Upload({
    client, params: { Bucket, Key: `${prefix}/${name}`, Body: createReadStream(join(folder, name)) }
  }).done())
}

async function keys (prefix) {
  const found = []
  for await (const page of paginateListObjectsV2({ client }, { Bucket, Prefix: `${prefix}/` })) {
    found.push(...(page.Contents ?? []).map(o => o.Key))
  }
  return found
}

export const list = async prefix => (await keys(prefix)).map(key => key.slice(prefix.length + 1))

export async function get (prefix, folder) {
  await each(await list(prefix), async name => {
    const { Body } = await client.send(new GetObjectCommand({ Bucket, Key: `${prefix}/${name}` }))
    await mkdir(dirname(join(folder, name)), { recursive: true })
    await pipeline(Body, createWriteStream(join(folder, name)))
  })
}

export async function copy (source, target) {
  await each(await list(source), name => client.send(new CopyObjectCommand({
    Bucket, Key: `${target}/${name}`, CopySource: encodeURIComponent(`${Bucket}/${source}/${name}`)
  })))
}

export async function move (source, target) {
  await copy(source, target)
  await remove(source)
}

async function remove (prefix) {
  const found = await keys(prefix)
  while (found.length > 0) {
    const Objects = found.splice(0, 1000).map(Key => ({ Key }))
    const { Errors } = await client.send(new DeleteObjectsCommand({ Bucket, Delete: { Objects } }))
    if (Errors?.length) throw new Error(JSON.stringify(Errors[0]))
  }
}
export { remove as delete }
