//! A client of etcd's v3 API, with a gRPC channel of its own.

use etcd_client::{Client, GetOptions};

use crate::Result;
use crate::client::Reads;

pub struct Etcd(Client);

impl Etcd {
    pub async fn connect(endpoint: &str) -> Result<Self> {
        let mut client = Client::connect([format!("http://{endpoint}")], None).await?;
        // The channel connects with its first call.
        client.status().await?;
        Ok(Self(client))
    }

    pub async fn put(&mut self, key: String, value: String) -> Result<()> {
        match self.0.put(key, value, None).await?.header() {
            Some(header) if header.revision() > 0 => Ok(()),
            _ => Err("the response to a put has no revision".into()),
        }
    }

    pub async fn get(&mut self, key: &str, reads: Reads) -> Result<Vec<u8>> {
        let options = (reads == Reads::Stale).then(|| GetOptions::new().with_serializable());
        let pair = self.0.get(key, options).await?.take_kvs().pop();
        Ok(pair
            .ok_or_else(|| format!("unknown key {key}"))?
            .into_key_value()
            .1)
    }
}
