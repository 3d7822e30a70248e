from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from majorityd._proto import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class DisconnectPolicy(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DISCONNECT_POLICY_UNSPECIFIED: _ClassVar[DisconnectPolicy]
    DISCONNECT_POLICY_KEEP: _ClassVar[DisconnectPolicy]
    DISCONNECT_POLICY_RELEASE: _ClassVar[DisconnectPolicy]
DISCONNECT_POLICY_UNSPECIFIED: DisconnectPolicy
DISCONNECT_POLICY_KEEP: DisconnectPolicy
DISCONNECT_POLICY_RELEASE: DisconnectPolicy

class Lease(_message.Message):
    __slots__ = ("name", "owner", "lease_id", "fencing_token", "ttl", "remaining")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    FENCING_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    name: str
    owner: str
    lease_id: str
    fencing_token: int
    ttl: _duration_pb2.Duration
    remaining: _duration_pb2.Duration
    def __init__(self, name: _Optional[str] = ..., owner: _Optional[str] = ..., lease_id: _Optional[str] = ..., fencing_token: _Optional[int] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class Holder(_message.Message):
    __slots__ = ("owner", "fencing_token", "ttl", "remaining", "acquire_time", "attributes", "shared", "released")
    class AttributesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    OWNER_FIELD_NUMBER: _ClassVar[int]
    FENCING_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    ACQUIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    owner: str
    fencing_token: int
    ttl: _duration_pb2.Duration
    remaining: _duration_pb2.Duration
    acquire_time: _timestamp_pb2.Timestamp
    attributes: _containers.ScalarMap[str, str]
    shared: bool
    released: bool
    def __init__(self, owner: _Optional[str] = ..., fencing_token: _Optional[int] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., acquire_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., attributes: _Optional[_Mapping[str, str]] = ..., shared: bool = ..., released: bool = ...) -> None: ...

class Contention(_message.Message):
    __slots__ = ("holder", "waiters", "holders", "limit", "rank", "out_of_memory")
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    WAITERS_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    RANK_FIELD_NUMBER: _ClassVar[int]
    OUT_OF_MEMORY_FIELD_NUMBER: _ClassVar[int]
    holder: Holder
    waiters: int
    holders: int
    limit: int
    rank: int
    out_of_memory: bool
    def __init__(self, holder: _Optional[_Union[Holder, _Mapping]] = ..., waiters: _Optional[int] = ..., holders: _Optional[int] = ..., limit: _Optional[int] = ..., rank: _Optional[int] = ..., out_of_memory: bool = ...) -> None: ...

class Lock(_message.Message):
    __slots__ = ("name", "holders", "waiters", "nodes", "limit")
    NAME_FIELD_NUMBER: _ClassVar[int]
    HOLDERS_FIELD_NUMBER: _ClassVar[int]
    WAITERS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    name: str
    holders: _containers.RepeatedCompositeFieldContainer[Holder]
    waiters: int
    nodes: _containers.RepeatedScalarFieldContainer[int]
    limit: int
    def __init__(self, name: _Optional[str] = ..., holders: _Optional[_Iterable[_Union[Holder, _Mapping]]] = ..., waiters: _Optional[int] = ..., nodes: _Optional[_Iterable[int]] = ..., limit: _Optional[int] = ...) -> None: ...

class AcquireRequest(_message.Message):
    __slots__ = ("name", "owner", "ttl", "wait_timeout", "attributes", "limit", "shared", "min_hold", "lost_delay", "rank")
    class AttributesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    WAIT_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_FIELD_NUMBER: _ClassVar[int]
    LOST_DELAY_FIELD_NUMBER: _ClassVar[int]
    RANK_FIELD_NUMBER: _ClassVar[int]
    name: str
    owner: str
    ttl: _duration_pb2.Duration
    wait_timeout: _duration_pb2.Duration
    attributes: _containers.ScalarMap[str, str]
    limit: int
    shared: bool
    min_hold: _duration_pb2.Duration
    lost_delay: _duration_pb2.Duration
    rank: int
    def __init__(self, name: _Optional[str] = ..., owner: _Optional[str] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., wait_timeout: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., attributes: _Optional[_Mapping[str, str]] = ..., limit: _Optional[int] = ..., shared: bool = ..., min_hold: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., lost_delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., rank: _Optional[int] = ...) -> None: ...

class AcquireResponse(_message.Message):
    __slots__ = ("lease", "contention")
    LEASE_FIELD_NUMBER: _ClassVar[int]
    CONTENTION_FIELD_NUMBER: _ClassVar[int]
    lease: Lease
    contention: Contention
    def __init__(self, lease: _Optional[_Union[Lease, _Mapping]] = ..., contention: _Optional[_Union[Contention, _Mapping]] = ...) -> None: ...

class ExtendRequest(_message.Message):
    __slots__ = ("name", "lease_id", "ttl")
    NAME_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    name: str
    lease_id: str
    ttl: _duration_pb2.Duration
    def __init__(self, name: _Optional[str] = ..., lease_id: _Optional[str] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class ExtendResponse(_message.Message):
    __slots__ = ("lease",)
    LEASE_FIELD_NUMBER: _ClassVar[int]
    lease: Lease
    def __init__(self, lease: _Optional[_Union[Lease, _Mapping]] = ...) -> None: ...

class AcquireAllRequest(_message.Message):
    __slots__ = ("names", "owner", "ttl", "wait_timeout", "attributes", "limit", "shared", "min_hold", "lost_delay", "rank")
    class AttributesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAMES_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    WAIT_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_FIELD_NUMBER: _ClassVar[int]
    LOST_DELAY_FIELD_NUMBER: _ClassVar[int]
    RANK_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    owner: str
    ttl: _duration_pb2.Duration
    wait_timeout: _duration_pb2.Duration
    attributes: _containers.ScalarMap[str, str]
    limit: int
    shared: bool
    min_hold: _duration_pb2.Duration
    lost_delay: _duration_pb2.Duration
    rank: int
    def __init__(self, names: _Optional[_Iterable[str]] = ..., owner: _Optional[str] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., wait_timeout: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., attributes: _Optional[_Mapping[str, str]] = ..., limit: _Optional[int] = ..., shared: bool = ..., min_hold: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., lost_delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., rank: _Optional[int] = ...) -> None: ...

class LockToken(_message.Message):
    __slots__ = ("name", "fencing_token")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FENCING_TOKEN_FIELD_NUMBER: _ClassVar[int]
    name: str
    fencing_token: int
    def __init__(self, name: _Optional[str] = ..., fencing_token: _Optional[int] = ...) -> None: ...

class JointLease(_message.Message):
    __slots__ = ("locks", "owner", "lease_id", "ttl", "remaining")
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    locks: _containers.RepeatedCompositeFieldContainer[LockToken]
    owner: str
    lease_id: str
    ttl: _duration_pb2.Duration
    remaining: _duration_pb2.Duration
    def __init__(self, locks: _Optional[_Iterable[_Union[LockToken, _Mapping]]] = ..., owner: _Optional[str] = ..., lease_id: _Optional[str] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class AcquireAllResponse(_message.Message):
    __slots__ = ("lease", "contended")
    class Contended(_message.Message):
        __slots__ = ("name", "contention")
        NAME_FIELD_NUMBER: _ClassVar[int]
        CONTENTION_FIELD_NUMBER: _ClassVar[int]
        name: str
        contention: Contention
        def __init__(self, name: _Optional[str] = ..., contention: _Optional[_Union[Contention, _Mapping]] = ...) -> None: ...
    LEASE_FIELD_NUMBER: _ClassVar[int]
    CONTENDED_FIELD_NUMBER: _ClassVar[int]
    lease: JointLease
    contended: AcquireAllResponse.Contended
    def __init__(self, lease: _Optional[_Union[JointLease, _Mapping]] = ..., contended: _Optional[_Union[AcquireAllResponse.Contended, _Mapping]] = ...) -> None: ...

class ExtendAllRequest(_message.Message):
    __slots__ = ("names", "lease_id", "ttl")
    NAMES_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    lease_id: str
    ttl: _duration_pb2.Duration
    def __init__(self, names: _Optional[_Iterable[str]] = ..., lease_id: _Optional[str] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class ExtendAllResponse(_message.Message):
    __slots__ = ("lease",)
    LEASE_FIELD_NUMBER: _ClassVar[int]
    lease: JointLease
    def __init__(self, lease: _Optional[_Union[JointLease, _Mapping]] = ...) -> None: ...

class ReleaseAllRequest(_message.Message):
    __slots__ = ("names", "lease_id")
    NAMES_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    lease_id: str
    def __init__(self, names: _Optional[_Iterable[str]] = ..., lease_id: _Optional[str] = ...) -> None: ...

class ReleaseAllResponse(_message.Message):
    __slots__ = ("released",)
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    released: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, released: _Optional[_Iterable[str]] = ...) -> None: ...

class ReleaseRequest(_message.Message):
    __slots__ = ("name", "lease_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    lease_id: str
    def __init__(self, name: _Optional[str] = ..., lease_id: _Optional[str] = ...) -> None: ...

class ReleaseResponse(_message.Message):
    __slots__ = ("released",)
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    released: bool
    def __init__(self, released: bool = ...) -> None: ...

class HoldRequest(_message.Message):
    __slots__ = ("name", "owner", "ttl", "wait_timeout", "hold_limit", "attributes", "disconnect_policy", "limit", "shared", "min_hold", "lost_delay", "rank", "client_extends", "heartbeat_interval")
    class AttributesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    WAIT_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    HOLD_LIMIT_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    DISCONNECT_POLICY_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_FIELD_NUMBER: _ClassVar[int]
    LOST_DELAY_FIELD_NUMBER: _ClassVar[int]
    RANK_FIELD_NUMBER: _ClassVar[int]
    CLIENT_EXTENDS_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_INTERVAL_FIELD_NUMBER: _ClassVar[int]
    name: str
    owner: str
    ttl: _duration_pb2.Duration
    wait_timeout: _duration_pb2.Duration
    hold_limit: _duration_pb2.Duration
    attributes: _containers.ScalarMap[str, str]
    disconnect_policy: DisconnectPolicy
    limit: int
    shared: bool
    min_hold: _duration_pb2.Duration
    lost_delay: _duration_pb2.Duration
    rank: int
    client_extends: bool
    heartbeat_interval: _duration_pb2.Duration
    def __init__(self, name: _Optional[str] = ..., owner: _Optional[str] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., wait_timeout: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., hold_limit: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., attributes: _Optional[_Mapping[str, str]] = ..., disconnect_policy: _Optional[_Union[DisconnectPolicy, str]] = ..., limit: _Optional[int] = ..., shared: bool = ..., min_hold: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., lost_delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., rank: _Optional[int] = ..., client_extends: bool = ..., heartbeat_interval: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class HoldResponse(_message.Message):
    __slots__ = ("waiting", "timed_out", "acquired", "extended", "jeopardy", "lost", "ended", "heartbeat")
    class Waiting(_message.Message):
        __slots__ = ("position", "rank", "out_of_memory")
        POSITION_FIELD_NUMBER: _ClassVar[int]
        RANK_FIELD_NUMBER: _ClassVar[int]
        OUT_OF_MEMORY_FIELD_NUMBER: _ClassVar[int]
        position: int
        rank: int
        out_of_memory: bool
        def __init__(self, position: _Optional[int] = ..., rank: _Optional[int] = ..., out_of_memory: bool = ...) -> None: ...
    class Jeopardy(_message.Message):
        __slots__ = ("remaining",)
        REMAINING_FIELD_NUMBER: _ClassVar[int]
        remaining: _duration_pb2.Duration
        def __init__(self, remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...
    class Lost(_message.Message):
        __slots__ = ("reason",)
        REASON_FIELD_NUMBER: _ClassVar[int]
        reason: _common_pb2.LostReason
        def __init__(self, reason: _Optional[_Union[_common_pb2.LostReason, str]] = ...) -> None: ...
    class Ended(_message.Message):
        __slots__ = ("remaining",)
        REMAINING_FIELD_NUMBER: _ClassVar[int]
        remaining: _duration_pb2.Duration
        def __init__(self, remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...
    WAITING_FIELD_NUMBER: _ClassVar[int]
    TIMED_OUT_FIELD_NUMBER: _ClassVar[int]
    ACQUIRED_FIELD_NUMBER: _ClassVar[int]
    EXTENDED_FIELD_NUMBER: _ClassVar[int]
    JEOPARDY_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    waiting: HoldResponse.Waiting
    timed_out: Contention
    acquired: Lease
    extended: Lease
    jeopardy: HoldResponse.Jeopardy
    lost: HoldResponse.Lost
    ended: HoldResponse.Ended
    heartbeat: _common_pb2.Heartbeat
    def __init__(self, waiting: _Optional[_Union[HoldResponse.Waiting, _Mapping]] = ..., timed_out: _Optional[_Union[Contention, _Mapping]] = ..., acquired: _Optional[_Union[Lease, _Mapping]] = ..., extended: _Optional[_Union[Lease, _Mapping]] = ..., jeopardy: _Optional[_Union[HoldResponse.Jeopardy, _Mapping]] = ..., lost: _Optional[_Union[HoldResponse.Lost, _Mapping]] = ..., ended: _Optional[_Union[HoldResponse.Ended, _Mapping]] = ..., heartbeat: _Optional[_Union[_common_pb2.Heartbeat, _Mapping]] = ...) -> None: ...

class GetLockRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class GetLockResponse(_message.Message):
    __slots__ = ("lock",)
    LOCK_FIELD_NUMBER: _ClassVar[int]
    lock: Lock
    def __init__(self, lock: _Optional[_Union[Lock, _Mapping]] = ...) -> None: ...

class ListLocksRequest(_message.Message):
    __slots__ = ("prefix", "page_size", "page_token")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    page_size: int
    page_token: str
    def __init__(self, prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListLocksResponse(_message.Message):
    __slots__ = ("locks", "next_page_token")
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    locks: _containers.RepeatedCompositeFieldContainer[Lock]
    next_page_token: str
    def __init__(self, locks: _Optional[_Iterable[_Union[Lock, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class WatchLockRequest(_message.Message):
    __slots__ = ("name", "heartbeat_interval")
    NAME_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_INTERVAL_FIELD_NUMBER: _ClassVar[int]
    name: str
    heartbeat_interval: _duration_pb2.Duration
    def __init__(self, name: _Optional[str] = ..., heartbeat_interval: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class WatchLockResponse(_message.Message):
    __slots__ = ("holder", "heartbeat")
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    holder: Holder
    heartbeat: _common_pb2.Heartbeat
    def __init__(self, holder: _Optional[_Union[Holder, _Mapping]] = ..., heartbeat: _Optional[_Union[_common_pb2.Heartbeat, _Mapping]] = ...) -> None: ...

class ForceReleaseRequest(_message.Message):
    __slots__ = ("name", "fencing_token")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FENCING_TOKEN_FIELD_NUMBER: _ClassVar[int]
    name: str
    fencing_token: int
    def __init__(self, name: _Optional[str] = ..., fencing_token: _Optional[int] = ...) -> None: ...

class ForceReleaseResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CheckTokenRequest(_message.Message):
    __slots__ = ("name", "fencing_token")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FENCING_TOKEN_FIELD_NUMBER: _ClassVar[int]
    name: str
    fencing_token: int
    def __init__(self, name: _Optional[str] = ..., fencing_token: _Optional[int] = ...) -> None: ...

class CheckTokenResponse(_message.Message):
    __slots__ = ("highest", "held", "highest_fencing_token")
    HIGHEST_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    HIGHEST_FENCING_TOKEN_FIELD_NUMBER: _ClassVar[int]
    highest: bool
    held: bool
    highest_fencing_token: int
    def __init__(self, highest: bool = ..., held: bool = ..., highest_fencing_token: _Optional[int] = ...) -> None: ...
