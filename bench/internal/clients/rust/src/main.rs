//! The AWS SDK for Rust: client STEP ARGUMENTS. ../DESIGN.md says what the steps do.

use std::{env, fs, path::Path, pin::Pin};

use aws_sdk_s3::types::{Delete, ObjectIdentifier};
use aws_sdk_s3::{Client, primitives::ByteStream};
use tokio::task::JoinSet;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Work = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

#[derive(Clone)]
struct Store {
    client: Client,
    bucket: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    if args == ["version"] {
        println!("{}", aws_sdk_s3::meta::PKG_VERSION);
        return Ok(());
    }
    let settings = aws_sdk_s3::config::Builder::from(&aws_config::load_from_env().await).force_path_style(true);
    let store = Store { client: Client::from_conf(settings.build()), bucket: env::var("BUCKET")? };
    match args[..] {
        ["put", folder, prefix] => store.put(folder, prefix).await,
        ["list", prefix] => Ok(store.names(prefix).await?.iter().for_each(|name| println!("{name}"))),
        ["get", prefix, folder] => store.get(prefix, folder).await,
        ["copy", source, target] => store.copy(source, target).await,
        ["move", source, target] => {
            store.copy(source, target).await?;
            store.delete(source).await
        }
        ["delete", prefix] => store.delete(prefix).await,
        _ => Err(format!("unknown step {args:?}").into()),
    }
}

/// Awaits some work for every name, 16 at a time.
async fn each(names: Vec<String>, work: impl Fn(String) -> Work) -> Result<()> {
    for some in names.chunks(16) {
        let mut set: JoinSet<_> = some.iter().cloned().map(&work).collect();
        while let Some(done) = set.join_next().await {
            done??;
        }
    }
    Ok(())
}

/// Adds the names of all files below a folder, each behind a prefix.
fn files(folder: &Path, prefix: &str, names: &mut Vec<String>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            files(&entry.path(), &format!("{name}/"), names)?;
        } else {
            names.push(name);
        }
    }
    Ok(())
}

impl Store {
    async fn put(&self, folder: &str, prefix: &str) -> Result<()> {
        let mut names = vec![];
        files(Path::new(folder), "", &mut names)?;
        each(names, |name| {
            let (store, file, key) = (self.clone(), Path::new(folder).join(&name), format!("{prefix}/{name}"));
            Box::pin(async move {
                let body = ByteStream::from_path(file).await?;
                store.client.put_object().bucket(store.bucket).key(key).body(body).send().await?;
                Ok(())
            })
        })
        .await
    }

    async fn names(&self, prefix: &str) -> Result<Vec<String>> {
        let start = format!("{prefix}/");
        let request = self.client.list_objects_v2().bucket(&self.bucket).prefix(&start);
        let mut pages = request.into_paginator().send();
        let mut names = vec![];
        while let Some(page) = pages.next().await {
            names.extend(page?.contents().iter().filter_map(|o| Some(o.key()?.strip_prefix(&start)?.to_string())));
        }
        Ok(names)
    }

    async fn get(&self, prefix: &str, folder: &str) -> Result<()> {
        each(self.names(prefix).await?, |name| {
            let (store, file, key) = (self.clone(), Path::new(folder).join(&name), format!("{prefix}/{name}"));
            Box::pin(async move {
                let answer = store.client.get_object().bucket(store.bucket).key(key).send().await?;
                fs::create_dir_all(file.parent().expect("it is in the folder"))?;
                Ok(fs::write(file, answer.body.collect().await?.into_bytes())?)
            })
        })
        .await
    }

    async fn copy(&self, source: &str, target: &str) -> Result<()> {
        each(self.names(source).await?, |name| {
            let (store, key) = (self.clone(), format!("{target}/{name}"));
            let from = encode(&format!("{}/{source}/{name}", self.bucket));
            Box::pin(async move {
                store.client.copy_object().bucket(store.bucket).key(key).copy_source(from).send().await?;
                Ok(())
            })
        })
        .await
    }

    async fn delete(&self, prefix: &str) -> Result<()> {
        for some in self.names(prefix).await?.chunks(1000) {
            let keys = some.iter().map(|name| ObjectIdentifier::builder().key(format!("{prefix}/{name}")).build());
            let delete = Delete::builder().set_objects(Some(keys.collect::<std::result::Result<_, _>>()?)).build()?;
            let answer = self.client.delete_objects().bucket(&self.bucket).delete(delete).send().await?;
            if let Some(error) = answer.errors().first() {
                return Err(format!("{error:?}").into());
            }
        }
        Ok(())
    }
}

/// Percent-encodes a copy source, which the SDK sends as it is.
fn encode(path: &str) -> String {
    let byte = |b: u8| match b {
        b'/' | b'-' | b'.' | b'_' | b'~' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => (b as char).to_string(),
        _ => format!("%{b:02X}"),
    };
    path.bytes().map(byte).collect()
}
