//! Reads `krb5.conf`. GSSAPI has no functions for this, so this module calls `libkrb5`.

use std::ffi::{CStr, CString, c_char, c_int};
use std::mem::transmute;
use std::ptr::{null, null_mut};

use super::{FILE, Handle, found};

/// Calls a function of MIT's `libkrb5`. Returns `None` from the caller if it is missing.
macro_rules! krb5 {
    ($name:ident($($argument:expr => $kind:ty),*) -> $result:ty) => {{
        let library = found(libc::dlopen(FILE.as_ptr(), libc::RTLD_NOW)).ok()?;
        let address = found(libc::dlsym(library, concat!(stringify!($name), "\0").as_ptr().cast())).ok()?;
        transmute::<Handle, unsafe extern "C" fn($($kind),*) -> $result>(address)($($argument),*)
    }};
}

/// Calls `query` with a context that has read `krb5.conf`.
fn with_context<T>(query: impl FnOnce(Handle) -> Option<T>) -> Option<T> {
    let mut context = null_mut();
    // SAFETY: krb5.h declares both functions with these types. The context is freed once, after its last use.
    unsafe {
        (krb5!(krb5_init_context(&raw mut context => *mut Handle) -> c_int) == 0).then_some(())?;
        let result = query(context);
        krb5!(krb5_free_context(context => Handle) -> ());
        result
    }
}

/// `allow_weak_crypto`
pub(in crate::kerberos) fn allows_weak_crypto() -> bool {
    let (mut profile, mut value) = (null_mut(), 0);
    // SAFETY: krb5.h and profile.h declare the functions with these types. The profile is released after its last use.
    with_context(|context| unsafe {
        (krb5!(krb5_get_profile(context => Handle, &raw mut profile => *mut Handle) -> c_int) == 0).then_some(())?;
        let (section, key) = (c"libdefaults".as_ptr(), c"allow_weak_crypto".as_ptr());
        krb5!(profile_get_boolean(
            profile => Handle, section => *const c_char, key => *const c_char, null() => *const c_char,
            0 => c_int, &raw mut value => *mut c_int
        ) -> libc::c_long);
        krb5!(profile_release(profile => Handle) -> ());
        Some(())
    });
    value != 0
}

/// The realm that `domain_realm` gives a host. An empty one lets the client's KDC decide.
pub(in crate::kerberos) fn realm_of(host: &str) -> Option<String> {
    let (host, mut realms) = (CString::new(host).ok()?, null_mut::<*const c_char>());
    // SAFETY: krb5.h declares the functions with these types. The list ends with a null pointer, and is freed after the copy.
    with_context(|context| unsafe {
        let status = krb5!(krb5_get_host_realm(
            context => Handle, host.as_ptr() => *const c_char, &raw mut realms => *mut *mut *const c_char
        ) -> c_int);
        (status == 0).then_some(())?;
        let first = (*realms).as_ref().map(|realm| CStr::from_ptr(realm).to_string_lossy().into_owned());
        krb5!(krb5_free_host_realm(context => Handle, realms => *mut *const c_char) -> c_int);
        first
    })
}
