//! Keeps a limited number of sessions and failed logins in memory. The caller passes the current time.

use std::{
    collections::VecDeque,
    net::IpAddr,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use subtle::ConstantTimeEq;

/// The name of the logger for logins and actions.
pub(crate) const LOGGER: &str = "milena.console";
const IDLE_MAX: Duration = Duration::from_mins(30);
const SESSIONS_MAX: usize = 100;
const SESSIONS_PER_USER_MAX: usize = 10;
/// How long a failed login counts towards the limits.
const FAILURE_WINDOW: Duration = Duration::from_mins(1);
const FAILURES_PER_ADDRESS_MAX: usize = 10;
const FAILURES_MAX: usize = 100;

/// Returns 256 random bits in Base64.
pub(crate) fn secret() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// Compares a secret with a guess in constant time.
pub(crate) fn is_same(secret: &str, guess: &str) -> bool {
    secret.as_bytes().ct_eq(guess.as_bytes()).into()
}

struct Session<T> {
    id: String,
    user: String,
    last_used: Instant,
    state: T,
}

/// The sessions, each with a state.
pub(crate) struct Sessions<T>(Vec<Session<T>>);

impl<T> Sessions<T> {
    pub(crate) fn new() -> Self {
        Self(Vec::new())
    }

    /// Starts a session and returns its id. If a limit is reached, ends the session that has been idle longest.
    pub(crate) fn begin(&mut self, user: &str, state: T, now: Instant) -> String {
        self.0.sort_by_key(|session| session.last_used);
        if self.0.iter().filter(|session| session.user == user).count() >= SESSIONS_PER_USER_MAX {
            self.0.iter().position(|session| session.user == user).map(|oldest| self.0.remove(oldest));
        } else if self.0.len() >= SESSIONS_MAX {
            self.0.remove(0);
        }

        let id = secret();
        self.0.push(Session { id: id.clone(), user: user.to_owned(), last_used: now, state });
        id
    }

    /// Returns the user and the state of a session.
    pub(crate) fn find(&mut self, id: &str, now: Instant) -> Option<(&str, &T)> {
        self.expire(now);
        self.0.iter().find(|session| is_same(&session.id, id)).map(|session| (session.user.as_str(), &session.state))
    }

    /// Resets the idle time of a session.
    pub(crate) fn touch(&mut self, id: &str, now: Instant) {
        self.0.iter_mut().filter(|session| is_same(&session.id, id)).for_each(|session| session.last_used = now);
    }

    pub(crate) fn end(&mut self, id: &str) {
        self.0.retain(|session| !is_same(&session.id, id));
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|session| now.duration_since(session.last_used) < IDLE_MAX);
    }

    pub(crate) fn states(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|session| &session.state)
    }
}

/// Logins that have failed or are in progress, oldest first.
#[derive(Default)]
pub(crate) struct Attempts(VecDeque<(Instant, IpAddr)>);

impl Attempts {
    /// Returns whether a login may be attempted, and counts it at once, so that parallel logins cannot exceed the
    /// limit.
    pub(crate) fn admit(&mut self, peer: IpAddr, now: Instant) -> bool {
        self.0.retain(|(began, _)| now.duration_since(*began) < FAILURE_WINDOW);
        let own = self.0.iter().filter(|(_, address)| *address == peer).count();
        let has_capacity = own < FAILURES_PER_ADDRESS_MAX && self.0.len() < FAILURES_MAX;
        if has_capacity {
            self.0.push_back((now, peer));
        }
        has_capacity
    }

    /// Removes one attempt from the count, because it has not failed.
    pub(crate) fn forgive(&mut self, peer: IpAddr) {
        self.0.iter().rposition(|(_, address)| *address == peer).map(|last| self.0.remove(last));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_ends_after_thirty_idle_minutes() {
        let (mut sessions, start) = (Sessions::new(), Instant::now());
        let at = |minutes| start + Duration::from_mins(minutes);
        let (used, watched) = (sessions.begin("a", (), start), sessions.begin("a", (), start));

        sessions.touch(&used, at(29));
        assert!(sessions.find(&watched, at(29)).is_some());
        assert!(sessions.find(&watched, at(30)).is_none());
        assert!(sessions.find(&used, at(58)).is_some() && sessions.find("", at(58)).is_none());
        assert!(sessions.find(&used, at(59)).is_none());
    }

    #[test]
    fn sessions_are_limited_and_one_user_cannot_displace_the_others() {
        let (mut sessions, now) = (Sessions::new(), Instant::now());
        let first = sessions.begin("first", (), now);
        (0..500).for_each(|_| drop(sessions.begin("busy", (), now)));
        assert!(sessions.find(&first, now).is_some());

        (0..500).for_each(|user| drop(sessions.begin(&user.to_string(), (), now)));
        assert_eq!(sessions.states().count(), SESSIONS_MAX);
    }

    #[test]
    fn failed_logins_are_limited_for_each_address_and_for_all() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        let peer = |last| IpAddr::from([192, 0, 2, last]);
        assert_eq!((0..50).filter(|_| attempts.admit(peer(0), now)).count(), FAILURES_PER_ADDRESS_MAX);

        attempts.forgive(peer(0));
        assert!(attempts.admit(peer(0), now) && !attempts.admit(peer(0), now));
        let others = (1..=255).filter(|last| attempts.admit(peer(*last), now)).count();
        assert_eq!(others, FAILURES_MAX - FAILURES_PER_ADDRESS_MAX);
        assert!(attempts.admit(peer(0), now + FAILURE_WINDOW));
    }
}
