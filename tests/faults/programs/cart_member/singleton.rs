//! A quorum child that detects overlapping instances with a file lock. All members share one working directory.

use std::{error::Error, fs::File, io::Write};

use pogo::prelude::*;

pub(crate) struct Singleton;

impl Child for Singleton {
    const KIND: &'static str = "singleton";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext<()>) -> Exit {
        let mut runs = File::options().create(true).append(true).open("singleton.runs")?;
        let suffix = if runs.try_lock().is_ok() { "" } else { " overlaps" };
        runs.write_all(format!("{}{suffix}\n", cx.member()).as_bytes())?;
        cx.ready();
        cx.stopping().await;
        Ok(())
    }
}

pub(crate) fn spec() -> Result<ChildSpec, Box<dyn Error>> {
    let mut spec = ChildSpec::new::<Singleton>("one", &())?;
    spec.exclusivity = Some(Exclusivity::Quorum { size: 2.try_into()? });
    Ok(spec)
}
