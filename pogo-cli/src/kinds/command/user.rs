//! Runs a program as another user, if the agent has the privileges to do so.

#[cfg(all(unix, not(target_vendor = "apple")))]
use std::{
    ffi::CString,
    io,
    os::{fd::AsFd as _, unix::fs::fchown},
};

#[cfg(all(unix, not(target_vendor = "apple")))]
use nix::unistd::{Gid, Uid, User, initgroups, setgid, setgroups, setuid};

/// Checks that `user` is a known user name or a numeric id.
#[cfg(all(unix, not(target_vendor = "apple")))]
pub(super) fn check(user: &str) -> Result<(), String> {
    find(user).map(drop).map_err(|error| error.to_string())
}

/// Returns `HOME`, `USER` and `LOGNAME` for the user.
#[cfg(all(unix, not(target_vendor = "apple")))]
pub(super) fn variables(user: &str) -> Vec<(&'static str, String)> {
    let number = user.parse().ok().map(Uid::from_raw);
    let known = number.map_or_else(|| User::from_name(user), User::from_uid);
    // A user without a passwd entry gets `/` instead of inheriting the agent's home directory.
    let (name, home) = match known {
        Ok(Some(user)) => (user.name, user.dir.display().to_string()),
        Ok(None) | Err(_) => (user.to_owned(), "/".to_owned()),
    };
    vec![("HOME", home), ("USER", name.clone()), ("LOGNAME", name)]
}

/// Returns no variables, because programs run as the agent's user on this platform.
#[cfg(not(all(unix, not(target_vendor = "apple"))))]
pub(super) fn variables(_: &str) -> Vec<(&'static str, String)> {
    Vec::new()
}

/// Rejects every user, because programs run as the agent's user on this platform.
#[cfg(not(all(unix, not(target_vendor = "apple"))))]
pub(super) fn check(_: &str) -> Result<(), String> {
    Err("programs run as the agent's user on this system: remove `user`".to_owned())
}

/// Fails, because switching users is not supported on this platform.
#[cfg(target_vendor = "apple")]
pub(super) fn switch_user(user: &str) -> std::io::Result<()> {
    check(user).map_err(std::io::Error::other)
}

/// Switches to the user and drops all other privileges. Sets the groups first, because that is not
/// permitted after `setuid`.
#[cfg(all(unix, not(target_vendor = "apple")))]
pub(super) fn switch_user(user: &str) -> io::Result<()> {
    let (uid, gid, name) = find(user)?;
    if uid == Uid::effective() {
        return Ok(());
    }
    // The output pipes belong to the agent's user, and some programs reopen them.
    for output in [io::stdout().as_fd(), io::stderr().as_fd()] {
        fchown(output, Some(uid.as_raw()), Some(gid.as_raw()))?;
    }
    match name {
        Some(name) => initgroups(&name, gid)?,
        None => setgroups(&[gid])?,
    }
    setgid(gid)?;
    Ok(setuid(uid)?)
}

/// Looks up a user by name or numeric id. An id without a passwd entry gets the group with the same
/// number.
#[cfg(all(unix, not(target_vendor = "apple")))]
fn find(user: &str) -> io::Result<(Uid, Gid, Option<CString>)> {
    let number = user.parse::<u32>().ok();
    let known = match number {
        Some(number) => User::from_uid(Uid::from_raw(number))?,
        None => User::from_name(user)?,
    };
    match (known, number) {
        (Some(user), _) => Ok((user.uid, user.gid, CString::new(user.name).ok())),
        (None, Some(number)) => Ok((Uid::from_raw(number), Gid::from_raw(number), None)),
        (None, None) => Err(io::Error::other(format!("there is no user {user:?} on this machine"))),
    }
}

#[cfg(all(test, unix, not(target_vendor = "apple")))]
mod tests {
    use super::*;

    #[test]
    fn user_is_found_by_name_and_by_number() {
        let (uid, ..) = find("root").unwrap();
        assert!(uid.is_root());
        assert!(find("0").unwrap().0.is_root());
        assert_eq!(find("54321").unwrap().1, Gid::from_raw(54_321));
        assert!(check("no-such-user").unwrap_err().contains("no-such-user"));
    }
}
