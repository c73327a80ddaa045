//! An asynchronous connection that sends encoded frames, and accepts only responses without an error code.

use std::{any::type_name, marker::PhantomData, net::SocketAddr, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::{
    ResponseError::{
        ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable, MemberIdRequired, NotCoordinator,
    },
    messages::{self, ApiVersionsRequest, RequestHeader, ResponseHeader},
    protocol::{Decodable, Encodable, HeaderVersion, Request},
};
use milena_protocol::messages::share_fetch::ShareFetchResponse;
use rustls::{
    ClientConfig, RootCertStore,
    client::Resumption,
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::sleep,
};
use tokio_rustls::TlsConnector;

use crate::{Outcome, bench::brokers::pem_file, raw::text};

/// Which listener a client uses.
#[derive(Clone, Copy)]
pub(super) enum Security {
    Plain,
    Tls,
}

/// A request that is encoded once, and can be sent many times.
#[derive(Clone)]
pub(super) struct Frame<R> {
    bytes: Bytes,
    version: i16,
    request: PhantomData<R>,
}

impl<R: Request> Frame<R> {
    pub(super) fn new(version: i16, request: &R) -> Outcome<Self> {
        let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let mut bytes = BytesMut::new();
        bytes.put_u32(0);
        header.with_client_id(Some(text("sweep"))).encode(&mut bytes, R::header_version(version))?;
        request.encode(&mut bytes, version)?;
        let length = u32::try_from(bytes.len() - 4)?;
        bytes[..4].copy_from_slice(&length.to_be_bytes());
        Ok(Self { bytes: bytes.freeze(), version, request: PhantomData })
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// A connection with at most one request in flight.
pub(super) struct Link(BufReader<Box<dyn Stream>>);

impl Link {
    /// Connects and asks for the API versions, as a client does. Waiting for them keeps the listen queue short.
    pub(super) async fn open(address: SocketAddr, tls: Option<&TlsConnector>) -> Outcome<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match tls {
            Some(tls) => Box::new(tls.connect(address.ip().into(), socket).await?),
            None => Box::new(socket),
        };
        let mut link = Self(BufReader::with_capacity(2048, stream));
        link.ask(0, &ApiVersionsRequest::default()).await?;
        Ok(link)
    }

    pub(super) async fn close(mut self) -> Outcome {
        Ok(self.0.shutdown().await?)
    }

    pub(super) async fn ask<R: Request<Response: Checked>>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Outcome<R::Response> {
        self.call(&Frame::new(version, request)?).await
    }

    /// Sends the request again while its coordinator is not ready.
    pub(super) async fn call<R: Request<Response: Checked>>(&mut self, frame: &Frame<R>) -> Outcome<R::Response> {
        let not_ready = [CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator, ConcurrentTransactions];
        loop {
            self.send(frame).await?;
            let response: R::Response = self.read(frame.version).await?;
            match response.error() {
                None => return Ok(response),
                Some(code) if not_ready.iter().any(|it| it.code() == code) => sleep(Duration::from_millis(5)).await,
                Some(code) => return Err(refusal::<R::Response>(code).into()),
            }
        }
    }

    pub(super) async fn send<R>(&mut self, frame: &Frame<R>) -> Outcome {
        self.0.write_all(&frame.bytes).await?;
        Ok(self.0.flush().await?)
    }

    pub(super) async fn receive<T: Checked>(&mut self, version: i16) -> Outcome<T> {
        let response: T = self.read(version).await?;
        response.error().map_or(Ok(response), |code| Err(refusal::<T>(code).into()))
    }

    async fn read<T: Checked>(&mut self, version: i16) -> Outcome<T> {
        let mut bytes = vec![0; usize::try_from(self.0.read_i32().await?)?];
        self.0.read_exact(&mut bytes).await?;
        let mut bytes = Bytes::from(bytes);
        ResponseHeader::decode(&mut bytes, T::header_version(version))?;
        Ok(T::decode(&mut bytes, version)?)
    }
}

fn refusal<T>(code: i16) -> String {
    format!("error code {code} in a {}", type_name::<T>().rsplit("::").next().unwrap_or_default())
}

/// A TLS client that trusts the certificates of the tests. Each of its handshakes is a full one.
pub(super) fn tls_connector() -> Outcome<TlsConnector> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(pem_file("ca"))?)?;
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange; see docs/internals/decisions/0004-libraries.md"
    )]
    let mut config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config).into())
}

/// A response with error codes.
pub(super) trait Checked: Decodable + HeaderVersion {
    /// The first code that is not 0.
    fn error(&self) -> Option<i16>;
}

macro_rules! error_codes {
    ($($response:ty: |$it:ident| $codes:expr;)*) => {
        $(impl Checked for $response {
            fn error(&self) -> Option<i16> {
                let $it = self;
                $codes.into_iter().find(|code| *code != 0)
            }
        })*
    };
}

error_codes! {
    messages::ApiVersionsResponse: |it| [it.error_code];
    messages::ConsumerGroupHeartbeatResponse: |it| [it.error_code];
    messages::EndTxnResponse: |it| [it.error_code];
    messages::FindCoordinatorResponse: |it| it.coordinators.iter().map(|row| row.error_code);
    messages::HeartbeatResponse: |it| [it.error_code];
    messages::IncrementalAlterConfigsResponse: |it| it.responses.iter().map(|row| row.error_code);
    messages::InitProducerIdResponse: |it| [it.error_code];
    // This code brings a new member its id.
    messages::JoinGroupResponse: |it| Some(it.error_code).filter(|code| *code != MemberIdRequired.code());
    messages::MetadataResponse: |it| it.topics.iter().map(|row| row.error_code);
    messages::ShareGroupHeartbeatResponse: |it| [it.error_code];
    messages::SyncGroupResponse: |it| [it.error_code];
    messages::ListOffsetsResponse: |it| it.topics.iter().flat_map(|it| &it.partitions).map(|row| row.error_code);
    messages::OffsetCommitResponse: |it| it.topics.iter().flat_map(|it| &it.partitions).map(|row| row.error_code);
    messages::ProduceResponse: |it| it.responses.iter().flat_map(|it| &it.partition_responses).map(|row| row.error_code);
    messages::AlterPartitionReassignmentsResponse: |it|
        it.responses.iter().flat_map(|it| &it.partitions).map(|row| row.error_code).chain([it.error_code]);
    messages::FetchResponse: |it|
        it.responses.iter().flat_map(|it| &it.partitions).map(|row| row.error_code).chain([it.error_code]);
    ShareFetchResponse: |it| {
        let rows = it.responses.iter().flat_map(|it| &it.partitions);
        rows.flat_map(|row| [row.error_code, row.acknowledge_error_code]).chain([it.error_code])
    };
}
