fn by_value(_member: pogo::Supervisor) {}

fn by_reference(_member: &pogo::Supervisor) {}

fn task(cx: pogo::ChildContext) -> pogo::Exit {
    by_value(cx.supervisor()?);
    by_reference(&cx.supervisor()?);
    by_reference(&cx.supervisor()?.into());
    Ok(())
}

fn main() {}
