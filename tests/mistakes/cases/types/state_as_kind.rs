#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Wallet(u64);

#[pogo::entity(kind = "wallet")]
impl Wallet {
    fn balance(&self) -> u64 {
        self.0
    }
}

fn main() {
    let _builder = pogo::Supervisor::builder("bank").kind(Wallet::default());
}
