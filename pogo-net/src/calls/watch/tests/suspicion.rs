use std::{cell::Cell, future::ready, io::ErrorKind, time::Duration};

use pogo_backend::store::lock;
use pogo_core::membership::{DownReason, Event, Symptom};
use tokio::time::Instant;

use super::{Ring, TTL, id, pass};
use crate::calls::watch::suspicion::{SuspectList, report};

#[derive(Debug, Clone, Copy)]
enum Ending {
    SessionEnds,
    PortOpens,
    LeaseIsRenewed,
}

#[tokio::test(start_paused = true)]
async fn suspect_is_listed_within_a_second_and_until_its_fate_is_known() {
    let second = Duration::from_secs(1);

    for (ending, within) in [
        (Ending::SessionEnds, second),
        (Ending::PortOpens, 2 * second),
        (Ending::LeaseIsRenewed, TTL + 2 * second),
    ] {
        let ring = Ring::new(2);
        let view = ring.view(1);
        let suspect = id(0);
        let list = SuspectList::default();
        let is_open = Cell::new(false);
        let dial =
            || ready(if is_open.get() { Ok(()) } else { Err(ErrorKind::ConnectionRefused.into()) });

        let script = async {
            pass(second / 4).await;
            assert!(list.borrow().is_empty(), "a member that is leaving needs no report");
            pass(second / 2).await;
            assert_eq!(list.borrow().get(&suspect), Some(&Symptom::Closed));

            match ending {
                Ending::SessionEnds => {
                    lock(&ring.store).emit(&Event::MemberDown(id(0), DownReason::Failed));
                }
                Ending::PortOpens => is_open.set(true),
                Ending::LeaseIsRenewed => {}
            }
        };

        let began = Instant::now();
        tokio::join!(report(&list, &view, &suspect, dial), script);
        assert!(list.borrow().is_empty() && began.elapsed() <= within, "{ending:?}");
    }
}
