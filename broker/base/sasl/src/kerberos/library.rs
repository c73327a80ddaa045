//! MIT's GSSAPI library (RFC 2744), loaded at the first use. All unsafe code of this crate is here and in `site`.
//!
//! Every handle and buffer that the library returns has one owner, which releases it. Only the Kerberos mechanism is used.

#![expect(unsafe_code, reason = "the library is written in C")]

pub(super) mod site;

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

const FILE: &CStr = c"libgssapi_krb5.so.2";

/// The object identifier of the mechanism, 1.2.840.113554.1.2.2.
pub(super) const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The type of names such as `kafka/host@REALM`.
pub(super) const PRINCIPAL: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
/// The type of names such as `kafka@host`.
pub(super) const SERVICE_AT_HOST: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";

const INTEGRITY_FLAG: u32 = 32;
const ANONYMOUS_FLAG: u32 = 64;
/// The major status that leaves the explanation to the minor one.
const UNSPECIFIED_FAILURE: u32 = 13 << 16;

type Handle = *mut c_void;
type Release = unsafe extern "C" fn(*mut u32, *mut Handle) -> u32;

/// Bytes that the library reads: `gss_buffer_desc`, or with a shorter length `gss_OID_desc`.
#[repr(C)]
struct Input<'a, Length = usize>(Length, *const u8, PhantomData<&'a [u8]>);
type Oid<'a> = Input<'a, u32>;

/// `gss_OID_set_desc`
#[repr(C)]
struct Oids<'a>(usize, &'a Oid<'a>);

/// `gss_key_value_set_desc`
#[repr(C)]
struct Store(u32, *const [*const c_char; 2]);

/// A `gss_buffer_desc` that the library fills.
#[repr(C)]
struct Output(usize, *mut u8);

/// Declares the functions. Each also takes the address of the minor status first, and returns the major status.
macro_rules! functions {
    ($($name:ident($($argument:ty),*);)*) => {
        struct Functions {
            $($name: unsafe extern "C" fn(*mut u32, $($argument),*) -> u32,)*
        }

        fn open() -> Result<Functions, String> {
            // SAFETY: the name ends with a zero. The library is never closed, so its functions stay valid.
            let library = found(unsafe { libc::dlopen(FILE.as_ptr(), libc::RTLD_NOW) })?;
            Ok(Functions {
                $($name: {
                    // SAFETY: the library is open, and the name ends with a zero.
                    let address = found(unsafe { libc::dlsym(library, concat!(stringify!($name), "\0").as_ptr().cast()) })?;
                    // SAFETY: gssapi.h and gssapi_ext.h declare the function with these types.
                    unsafe { std::mem::transmute::<Handle, unsafe extern "C" fn(*mut u32, $($argument),*) -> u32>(address) }
                },)*
            })
        }
    };
}

functions! {
    gss_import_name(&Input<'_>, &Oid<'_>, *mut Handle);
    gss_canonicalize_name(Handle, &Oid<'_>, *mut Handle);
    gss_display_name(Handle, &mut Output, Handle);
    gss_acquire_cred_from(Handle, u32, &Oids<'_>, c_int, Option<&Store>, *mut Handle, Handle, Handle);
    gss_init_sec_context(
        Handle, *mut Handle, Handle, &Oid<'_>, u32, u32, Handle, Handle, Handle, &mut Output, Handle, Handle
    );
    gss_accept_sec_context(
        *mut Handle, Handle, &Input<'_>, Handle, *mut Handle, Handle, &mut Output, &mut u32, Handle, Handle
    );
    gss_inquire_context(Handle, Handle, *mut Handle, Handle, Handle, Handle, Handle, Handle);
    gss_wrap(Handle, c_int, u32, &Input<'_>, Handle, &mut Output);
    gss_unwrap(Handle, &Input<'_>, &mut Output, Handle, Handle);
    gss_display_status(u32, c_int, *const Oid<'_>, &mut u32, &mut Output);
    gss_release_buffer(&mut Output);
    gss_release_name(*mut Handle);
    gss_release_cred(*mut Handle);
    gss_delete_sec_context(*mut Handle, Handle);
}

static FUNCTIONS: LazyLock<Result<Functions, String>> = LazyLock::new(open);

fn functions() -> Result<&'static Functions, String> {
    FUNCTIONS.as_ref().map_err(|reason| {
        format!("cannot load MIT's Kerberos library (package libgssapi-krb5-2 or krb5-libs): {reason}")
    })
}

/// Turns a null pointer of `dlopen` or `dlsym` into their error.
fn found(address: Handle) -> Result<Handle, String> {
    if !address.is_null() {
        return Ok(address);
    }
    // SAFETY: `dlerror` returns null or this thread's C string, which is copied before the next call.
    let reason = unsafe { libc::dlerror().as_ref().map(|text| CStr::from_ptr(text).to_string_lossy().into_owned()) };
    Err(reason.unwrap_or_default())
}

/// Calls a function. Any status but `GSS_S_COMPLETE` is an error, even one that requests another round.
fn call(function: impl FnOnce(&Functions, *mut u32) -> u32) -> Result<(), String> {
    let (gss, mut minor) = (functions()?, 0);
    let major = function(gss, &raw mut minor);
    let text = |status, kind| {
        let mut text = Output::new();
        // SAFETY: all pointers are to live values, and the mechanism may be null.
        unsafe { (gss.gss_display_status)(&mut 0, status, kind, null(), &mut 0, &mut text) };
        String::from_utf8_lossy(text.bytes()).into_owned()
    };
    match major {
        0 => Ok(()),
        UNSPECIFIED_FAILURE => Err(text(minor, 2)),
        _ if minor == 0 => Err(text(major, 1)),
        _ => Err(format!("{}: {}", text(major, 1), text(minor, 2))),
    }
}

fn input(bytes: &[u8]) -> Input<'_> {
    Input(bytes.len(), bytes.as_ptr(), PhantomData)
}

fn oid(bytes: &'static [u8]) -> Oid<'static> {
    Input(bytes.len() as u32, bytes.as_ptr(), PhantomData)
}

impl Output {
    fn new() -> Self {
        Self(0, null_mut())
    }

    fn bytes(&self) -> &[u8] {
        // SAFETY: the library has allocated that many bytes, and they stay until the drop.
        if self.1.is_null() { &[] } else { unsafe { std::slice::from_raw_parts(self.1, self.0) } }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // SAFETY: the buffer is empty or the library's.
        _ = functions().map(|gss| unsafe { (gss.gss_release_buffer)(&mut 0, self) });
    }
}

/// A name or credentials, with the function that releases them.
struct Owned(Handle, Release);

impl Drop for Owned {
    fn drop(&mut self) {
        if !self.0.is_null() {
            // SAFETY: the handle is live, and of the kind that this function releases.
            unsafe { (self.1)(&mut 0, &raw mut self.0) };
        }
    }
}

/// The name of a user or a service.
pub(super) struct Name(Owned);

impl Name {
    fn empty() -> Result<Self, String> {
        Ok(Self(Owned(null_mut(), functions()?.gss_release_name)))
    }

    pub(super) fn new(text: &str, kind: &'static [u8]) -> Result<Self, String> {
        let (text, mut name) = (input(text.as_bytes()), Self::empty()?);
        // SAFETY: all pointers are to live values. The library copies the text and its type.
        call(|gss, minor| unsafe { (gss.gss_import_name)(minor, &text, &oid(kind), &raw mut name.0.0) })?;
        Ok(name)
    }

    /// Returns the name with its realm.
    pub(super) fn in_full(&self) -> Result<String, String> {
        let (mut full, mut text) = (Self::empty()?, Output::new());
        // SAFETY: all pointers are to live values.
        call(|gss, minor| unsafe { (gss.gss_canonicalize_name)(minor, self.0.0, &oid(KERBEROS), &raw mut full.0.0) })?;
        // SAFETY: the name is live, and the output for its type may be null.
        call(|gss, minor| unsafe { (gss.gss_display_name)(minor, full.0.0, &mut text, null_mut()) })?;
        String::from_utf8(text.bytes().to_vec()).map_err(|_| "the principal is not in UTF-8".to_owned())
    }
}

/// `gss_cred_usage_t`
#[derive(Clone, Copy)]
pub(super) enum Usage {
    Initiate = 1,
    Accept = 2,
}

/// Keys or tickets.
pub(super) struct Credentials(Owned);

impl Credentials {
    /// Finds the credentials of a principal, or the default ones, in the locations that `store` names. To initiate, it
    /// may contact the KDC.
    pub(super) fn acquire(principal: Option<&str>, usage: Usage, store: &[(&CStr, &str)]) -> Result<Self, String> {
        let name = principal.map_or_else(Name::empty, |principal| Name::new(principal, PRINCIPAL))?;
        let values = store.iter().map(|(_, value)| CString::new(*value).map_err(|error| error.to_string()));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let pairs: Vec<_> = store.iter().zip(&values).map(|((key, _), value)| [key.as_ptr(), value.as_ptr()]).collect();
        let store = (!pairs.is_empty()).then_some(Store(pairs.len() as u32, pairs.as_ptr()));

        let mut own = Owned(null_mut(), functions()?.gss_release_cred);
        let (mechanisms, usage, none) = (Oids(1, &oid(KERBEROS)), usage as c_int, null_mut());
        // SAFETY: all pointers are to values that outlive the call. The name and the last two outputs may be null.
        call(|gss, minor| unsafe {
            (gss.gss_acquire_cred_from)(
                minor,
                name.0.0,
                0,
                &mechanisms,
                usage,
                store.as_ref(),
                &raw mut own.0,
                none,
                none,
            )
        })?;
        Ok(Self(own))
    }
}

/// The key that two peers share.
pub(super) struct Context(Handle);

// SAFETY: a context belongs to no thread, and `&mut self` keeps two threads from using it at once.
unsafe impl Send for Context {}

/// What a server learns from a client's first token.
pub(super) struct Accepted {
    pub(super) context: Context,
    pub(super) client: String,
    pub(super) is_anonymous: bool,
    /// Empty unless the client requests mutual authentication.
    pub(super) response: Vec<u8>,
}

impl Context {
    /// Returns a client's context and its only token. It may contact the KDC.
    pub(super) fn initiate(own: &Credentials, service: &Name) -> Result<(Self, Vec<u8>), String> {
        let (mut context, mut token, none) = (Self(null_mut()), Output::new(), null_mut());
        let (own, new, service, mechanism) = (own.0.0, &raw mut context.0, service.0.0, &oid(KERBEROS));
        // SAFETY: the handles are live. Channel bindings, the input token and the other outputs may be null.
        call(|gss, minor| unsafe {
            let initiate = gss.gss_init_sec_context;
            initiate(minor, own, new, service, mechanism, INTEGRITY_FLAG, 0, none, none, none, &mut token, none, none)
        })?;
        Ok((context, token.bytes().to_vec()))
    }

    /// Checks a client's token against the keytab, the clock and the replay cache. It never contacts the KDC.
    pub(super) fn accept(own: &Credentials, token: &[u8]) -> Result<Accepted, String> {
        let (mut context, mut client, mut response, mut flags) = (Self(null_mut()), Name::empty()?, Output::new(), 0);
        let (new, name, none) = (&raw mut context.0, &raw mut client.0.0, null_mut());
        // SAFETY: the handles are live. Channel bindings and the other outputs may be null.
        call(|gss, minor| unsafe {
            let accept = gss.gss_accept_sec_context;
            accept(minor, new, own.0.0, &input(token), none, name, none, &mut response, &mut flags, none, none)
        })?;
        let is_anonymous = flags & ANONYMOUS_FLAG != 0;
        Ok(Accepted { context, client: client.in_full()?, is_anonymous, response: response.bytes().to_vec() })
    }

    /// The principal whose key decrypted the client's ticket.
    pub(super) fn service(&mut self) -> Result<String, String> {
        let (mut service, none) = (Name::empty()?, null_mut());
        // SAFETY: the context is live, and the other outputs may be null.
        call(|gss, minor| unsafe {
            (gss.gss_inquire_context)(minor, self.0, none, &raw mut service.0.0, none, none, none, none, none)
        })?;
        service.in_full()
    }

    /// Signs a message.
    pub(super) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let mut token = Output::new();
        // SAFETY: the context is live, and the output that tells whether the token is encrypted may be null.
        call(|gss, minor| unsafe { (gss.gss_wrap)(minor, self.0, 0, 0, &input(message), null_mut(), &mut token) })?;
        Ok(token.bytes().to_vec())
    }

    /// Returns the message in a token that the peer has signed.
    pub(super) fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
        let (mut message, none) = (Output::new(), null_mut());
        // The library rotates the token in place.
        let mut copy = token.to_vec();
        let token = Input(copy.len(), copy.as_mut_ptr().cast_const(), PhantomData);
        // SAFETY: the context and the copy are live, and the last two outputs may be null.
        call(|gss, minor| unsafe { (gss.gss_unwrap)(minor, self.0, &token, &mut message, none, none) })?;
        Ok(message.bytes().to_vec())
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.0.is_null() {
            // SAFETY: the context is live, and the output token may be null.
            _ = call(|gss, minor| unsafe { (gss.gss_delete_sec_context)(minor, &raw mut self.0, null_mut()) });
        }
    }
}

/// Sets a variable of the environment, unless the process may have a second thread.
pub(super) fn set_variable(name: &str, value: &str) {
    if !value.contains('\0') && milena_system::is_single_threaded() {
        // SAFETY: no other thread exists that could read the environment.
        unsafe { std::env::set_var(name, value) };
    }
}
