from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from majorityd._proto import error_pb2 as _error_pb2
from majorityd._proto import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class LeaseOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LEASE_OUTCOME_UNSPECIFIED: _ClassVar[LeaseOutcome]
    LEASE_OUTCOME_OK: _ClassVar[LeaseOutcome]
    LEASE_OUTCOME_BURIED: _ClassVar[LeaseOutcome]
    LEASE_OUTCOME_LEASE_LOST: _ClassVar[LeaseOutcome]
    LEASE_OUTCOME_ALREADY_DONE: _ClassVar[LeaseOutcome]
    LEASE_OUTCOME_NO_SUCH_ITEM: _ClassVar[LeaseOutcome]

class ItemState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ITEM_STATE_UNSPECIFIED: _ClassVar[ItemState]
    ITEM_STATE_READY: _ClassVar[ItemState]
    ITEM_STATE_DELAYED: _ClassVar[ItemState]
    ITEM_STATE_LEASED: _ClassVar[ItemState]
    ITEM_STATE_DEAD: _ClassVar[ItemState]
    ITEM_STATE_DONE: _ClassVar[ItemState]
    ITEM_STATE_BLOCKED: _ClassVar[ItemState]

class ItemEnding(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ITEM_ENDING_UNSPECIFIED: _ClassVar[ItemEnding]
    ITEM_ENDING_ACKED: _ClassVar[ItemEnding]
    ITEM_ENDING_CANCELLED: _ClassVar[ItemEnding]
    ITEM_ENDING_PURGED: _ClassVar[ItemEnding]
    ITEM_ENDING_EXPIRED: _ClassVar[ItemEnding]
    ITEM_ENDING_REMOVED: _ClassVar[ItemEnding]

class EffectOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    EFFECT_OUTCOME_UNSPECIFIED: _ClassVar[EffectOutcome]
    EFFECT_OUTCOME_APPLIED: _ClassVar[EffectOutcome]
    EFFECT_OUTCOME_PENDING: _ClassVar[EffectOutcome]
    EFFECT_OUTCOME_LEFT_OUT: _ClassVar[EffectOutcome]
    EFFECT_OUTCOME_DUPLICATE: _ClassVar[EffectOutcome]
LEASE_OUTCOME_UNSPECIFIED: LeaseOutcome
LEASE_OUTCOME_OK: LeaseOutcome
LEASE_OUTCOME_BURIED: LeaseOutcome
LEASE_OUTCOME_LEASE_LOST: LeaseOutcome
LEASE_OUTCOME_ALREADY_DONE: LeaseOutcome
LEASE_OUTCOME_NO_SUCH_ITEM: LeaseOutcome
ITEM_STATE_UNSPECIFIED: ItemState
ITEM_STATE_READY: ItemState
ITEM_STATE_DELAYED: ItemState
ITEM_STATE_LEASED: ItemState
ITEM_STATE_DEAD: ItemState
ITEM_STATE_DONE: ItemState
ITEM_STATE_BLOCKED: ItemState
ITEM_ENDING_UNSPECIFIED: ItemEnding
ITEM_ENDING_ACKED: ItemEnding
ITEM_ENDING_CANCELLED: ItemEnding
ITEM_ENDING_PURGED: ItemEnding
ITEM_ENDING_EXPIRED: ItemEnding
ITEM_ENDING_REMOVED: ItemEnding
EFFECT_OUTCOME_UNSPECIFIED: EffectOutcome
EFFECT_OUTCOME_APPLIED: EffectOutcome
EFFECT_OUTCOME_PENDING: EffectOutcome
EFFECT_OUTCOME_LEFT_OUT: EffectOutcome
EFFECT_OUTCOME_DUPLICATE: EffectOutcome

class ReservedItem(_message.Message):
    __slots__ = ("id", "payload", "attributes", "priority", "attempt", "put_time", "lease_id", "fencing_token", "ttl", "remaining", "group", "text", "expired_leases")
    class AttributesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    PUT_TIME_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    FENCING_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_LEASES_FIELD_NUMBER: _ClassVar[int]
    id: str
    payload: bytes
    attributes: _containers.ScalarMap[str, str]
    priority: int
    attempt: int
    put_time: _timestamp_pb2.Timestamp
    lease_id: str
    fencing_token: int
    ttl: _duration_pb2.Duration
    remaining: _duration_pb2.Duration
    group: str
    text: str
    expired_leases: int
    def __init__(self, id: _Optional[str] = ..., payload: _Optional[bytes] = ..., attributes: _Optional[_Mapping[str, str]] = ..., priority: _Optional[int] = ..., attempt: _Optional[int] = ..., put_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., lease_id: _Optional[str] = ..., fencing_token: _Optional[int] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., group: _Optional[str] = ..., text: _Optional[str] = ..., expired_leases: _Optional[int] = ...) -> None: ...

class ItemLease(_message.Message):
    __slots__ = ("id", "lease_id")
    ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    lease_id: str
    def __init__(self, id: _Optional[str] = ..., lease_id: _Optional[str] = ...) -> None: ...

class ItemNack(_message.Message):
    __slots__ = ("id", "lease_id", "delay", "reason", "without_attempt", "dead", "details")
    ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    DELAY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    id: str
    lease_id: str
    delay: _duration_pb2.Duration
    reason: str
    without_attempt: bool
    dead: bool
    details: str
    def __init__(self, id: _Optional[str] = ..., lease_id: _Optional[str] = ..., delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., reason: _Optional[str] = ..., without_attempt: bool = ..., dead: bool = ..., details: _Optional[str] = ...) -> None: ...

class Item(_message.Message):
    __slots__ = ("id", "state", "payload", "attributes", "priority", "attempts", "put_time", "remaining", "fencing_token", "reason", "expires_in", "group", "result", "ending", "effects_pending", "left_out_effects", "text", "result_text", "consumer", "lease_time", "details", "failure_time", "expired_leases")
    class AttributesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    PUT_TIME_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    FENCING_TOKEN_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    ENDING_FIELD_NUMBER: _ClassVar[int]
    EFFECTS_PENDING_FIELD_NUMBER: _ClassVar[int]
    LEFT_OUT_EFFECTS_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    RESULT_TEXT_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    LEASE_TIME_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_TIME_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_LEASES_FIELD_NUMBER: _ClassVar[int]
    id: str
    state: ItemState
    payload: bytes
    attributes: _containers.ScalarMap[str, str]
    priority: int
    attempts: int
    put_time: _timestamp_pb2.Timestamp
    remaining: _duration_pb2.Duration
    fencing_token: int
    reason: str
    expires_in: _duration_pb2.Duration
    group: str
    result: bytes
    ending: ItemEnding
    effects_pending: bool
    left_out_effects: _containers.RepeatedScalarFieldContainer[int]
    text: str
    result_text: str
    consumer: str
    lease_time: _timestamp_pb2.Timestamp
    details: str
    failure_time: _timestamp_pb2.Timestamp
    expired_leases: int
    def __init__(self, id: _Optional[str] = ..., state: _Optional[_Union[ItemState, str]] = ..., payload: _Optional[bytes] = ..., attributes: _Optional[_Mapping[str, str]] = ..., priority: _Optional[int] = ..., attempts: _Optional[int] = ..., put_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., fencing_token: _Optional[int] = ..., reason: _Optional[str] = ..., expires_in: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., group: _Optional[str] = ..., result: _Optional[bytes] = ..., ending: _Optional[_Union[ItemEnding, str]] = ..., effects_pending: bool = ..., left_out_effects: _Optional[_Iterable[int]] = ..., text: _Optional[str] = ..., result_text: _Optional[str] = ..., consumer: _Optional[str] = ..., lease_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., details: _Optional[str] = ..., failure_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., expired_leases: _Optional[int] = ...) -> None: ...

class QueueSettings(_message.Message):
    __slots__ = ("lease_ttl", "max_attempts", "backoff_min", "backoff_max", "max_items", "done_retention", "paused", "max_in_flight", "rate_limit", "rate_period", "idle_expiry")
    LEASE_TTL_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_MIN_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_MAX_FIELD_NUMBER: _ClassVar[int]
    MAX_ITEMS_FIELD_NUMBER: _ClassVar[int]
    DONE_RETENTION_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    RATE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    RATE_PERIOD_FIELD_NUMBER: _ClassVar[int]
    IDLE_EXPIRY_FIELD_NUMBER: _ClassVar[int]
    lease_ttl: _duration_pb2.Duration
    max_attempts: int
    backoff_min: _duration_pb2.Duration
    backoff_max: _duration_pb2.Duration
    max_items: int
    done_retention: _duration_pb2.Duration
    paused: bool
    max_in_flight: int
    rate_limit: int
    rate_period: _duration_pb2.Duration
    idle_expiry: _duration_pb2.Duration
    def __init__(self, lease_ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., max_attempts: _Optional[int] = ..., backoff_min: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., backoff_max: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., max_items: _Optional[int] = ..., done_retention: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., paused: bool = ..., max_in_flight: _Optional[int] = ..., rate_limit: _Optional[int] = ..., rate_period: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., idle_expiry: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class Queue(_message.Message):
    __slots__ = ("name", "settings", "ready", "delayed", "leased", "dead", "done", "oldest_ready_age", "done_per_second", "blocked", "oldest_blocked_age", "estimated_bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    LEASED_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    OLDEST_READY_AGE_FIELD_NUMBER: _ClassVar[int]
    DONE_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    OLDEST_BLOCKED_AGE_FIELD_NUMBER: _ClassVar[int]
    ESTIMATED_BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    settings: QueueSettings
    ready: int
    delayed: int
    leased: int
    dead: int
    done: int
    oldest_ready_age: _duration_pb2.Duration
    done_per_second: float
    blocked: int
    oldest_blocked_age: _duration_pb2.Duration
    estimated_bytes: int
    def __init__(self, name: _Optional[str] = ..., settings: _Optional[_Union[QueueSettings, _Mapping]] = ..., ready: _Optional[int] = ..., delayed: _Optional[int] = ..., leased: _Optional[int] = ..., dead: _Optional[int] = ..., done: _Optional[int] = ..., oldest_ready_age: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., done_per_second: _Optional[float] = ..., blocked: _Optional[int] = ..., oldest_blocked_age: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., estimated_bytes: _Optional[int] = ...) -> None: ...

class NewItem(_message.Message):
    __slots__ = ("id", "payload", "text", "priority", "delay", "attributes", "expires_after", "group")
    class AttributesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    DELAY_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AFTER_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    id: str
    payload: bytes
    text: str
    priority: int
    delay: _duration_pb2.Duration
    attributes: _containers.ScalarMap[str, str]
    expires_after: _duration_pb2.Duration
    group: str
    def __init__(self, id: _Optional[str] = ..., payload: _Optional[bytes] = ..., text: _Optional[str] = ..., priority: _Optional[int] = ..., delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., attributes: _Optional[_Mapping[str, str]] = ..., expires_after: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., group: _Optional[str] = ...) -> None: ...

class PutRequest(_message.Message):
    __slots__ = ("queue", "items")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    items: _containers.RepeatedCompositeFieldContainer[NewItem]
    def __init__(self, queue: _Optional[str] = ..., items: _Optional[_Iterable[_Union[NewItem, _Mapping]]] = ...) -> None: ...

class PutResponse(_message.Message):
    __slots__ = ("results",)
    class Put(_message.Message):
        __slots__ = ("id", "duplicate", "ending")
        ID_FIELD_NUMBER: _ClassVar[int]
        DUPLICATE_FIELD_NUMBER: _ClassVar[int]
        ENDING_FIELD_NUMBER: _ClassVar[int]
        id: str
        duplicate: bool
        ending: ItemEnding
        def __init__(self, id: _Optional[str] = ..., duplicate: bool = ..., ending: _Optional[_Union[ItemEnding, str]] = ...) -> None: ...
    class Result(_message.Message):
        __slots__ = ("put", "error")
        PUT_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        put: PutResponse.Put
        error: _error_pb2.Status
        def __init__(self, put: _Optional[_Union[PutResponse.Put, _Mapping]] = ..., error: _Optional[_Union[_error_pb2.Status, _Mapping]] = ...) -> None: ...
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[PutResponse.Result]
    def __init__(self, results: _Optional[_Iterable[_Union[PutResponse.Result, _Mapping]]] = ...) -> None: ...

class ReserveRequest(_message.Message):
    __slots__ = ("queue", "max_items", "lease_ttl", "wait_timeout", "consumer")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    MAX_ITEMS_FIELD_NUMBER: _ClassVar[int]
    LEASE_TTL_FIELD_NUMBER: _ClassVar[int]
    WAIT_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    queue: str
    max_items: int
    lease_ttl: _duration_pb2.Duration
    wait_timeout: _duration_pb2.Duration
    consumer: str
    def __init__(self, queue: _Optional[str] = ..., max_items: _Optional[int] = ..., lease_ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., wait_timeout: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., consumer: _Optional[str] = ...) -> None: ...

class ReserveResponse(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[ReservedItem]
    def __init__(self, items: _Optional[_Iterable[_Union[ReservedItem, _Mapping]]] = ...) -> None: ...

class ConsumeRequest(_message.Message):
    __slots__ = ("open", "ack", "nack", "acks", "nacks")
    class Open(_message.Message):
        __slots__ = ("queue", "max_in_flight", "lease_ttl", "client_extends", "heartbeat_interval", "consumer", "batches")
        QUEUE_FIELD_NUMBER: _ClassVar[int]
        MAX_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
        LEASE_TTL_FIELD_NUMBER: _ClassVar[int]
        CLIENT_EXTENDS_FIELD_NUMBER: _ClassVar[int]
        HEARTBEAT_INTERVAL_FIELD_NUMBER: _ClassVar[int]
        CONSUMER_FIELD_NUMBER: _ClassVar[int]
        BATCHES_FIELD_NUMBER: _ClassVar[int]
        queue: str
        max_in_flight: int
        lease_ttl: _duration_pb2.Duration
        client_extends: bool
        heartbeat_interval: _duration_pb2.Duration
        consumer: str
        batches: bool
        def __init__(self, queue: _Optional[str] = ..., max_in_flight: _Optional[int] = ..., lease_ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., client_extends: bool = ..., heartbeat_interval: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., consumer: _Optional[str] = ..., batches: bool = ...) -> None: ...
    OPEN_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    NACK_FIELD_NUMBER: _ClassVar[int]
    ACKS_FIELD_NUMBER: _ClassVar[int]
    NACKS_FIELD_NUMBER: _ClassVar[int]
    open: ConsumeRequest.Open
    ack: ItemLease
    nack: ItemNack
    acks: _containers.RepeatedCompositeFieldContainer[ItemLease]
    nacks: _containers.RepeatedCompositeFieldContainer[ItemNack]
    def __init__(self, open: _Optional[_Union[ConsumeRequest.Open, _Mapping]] = ..., ack: _Optional[_Union[ItemLease, _Mapping]] = ..., nack: _Optional[_Union[ItemNack, _Mapping]] = ..., acks: _Optional[_Iterable[_Union[ItemLease, _Mapping]]] = ..., nacks: _Optional[_Iterable[_Union[ItemNack, _Mapping]]] = ...) -> None: ...

class ConsumeResponse(_message.Message):
    __slots__ = ("item", "settled", "lost", "extended", "heartbeat", "batch")
    class Settled(_message.Message):
        __slots__ = ("lease", "outcome", "error", "ending")
        LEASE_FIELD_NUMBER: _ClassVar[int]
        OUTCOME_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        ENDING_FIELD_NUMBER: _ClassVar[int]
        lease: ItemLease
        outcome: LeaseOutcome
        error: _error_pb2.Status
        ending: ItemEnding
        def __init__(self, lease: _Optional[_Union[ItemLease, _Mapping]] = ..., outcome: _Optional[_Union[LeaseOutcome, str]] = ..., error: _Optional[_Union[_error_pb2.Status, _Mapping]] = ..., ending: _Optional[_Union[ItemEnding, str]] = ...) -> None: ...
    class Lost(_message.Message):
        __slots__ = ("lease",)
        LEASE_FIELD_NUMBER: _ClassVar[int]
        lease: ItemLease
        def __init__(self, lease: _Optional[_Union[ItemLease, _Mapping]] = ...) -> None: ...
    class Extended(_message.Message):
        __slots__ = ("lease", "remaining")
        LEASE_FIELD_NUMBER: _ClassVar[int]
        REMAINING_FIELD_NUMBER: _ClassVar[int]
        lease: ItemLease
        remaining: _duration_pb2.Duration
        def __init__(self, lease: _Optional[_Union[ItemLease, _Mapping]] = ..., remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...
    ITEM_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    EXTENDED_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    item: ReservedItem
    settled: ConsumeResponse.Settled
    lost: ConsumeResponse.Lost
    extended: ConsumeResponse.Extended
    heartbeat: _common_pb2.Heartbeat
    batch: _containers.RepeatedCompositeFieldContainer[ConsumeResponse]
    def __init__(self, item: _Optional[_Union[ReservedItem, _Mapping]] = ..., settled: _Optional[_Union[ConsumeResponse.Settled, _Mapping]] = ..., lost: _Optional[_Union[ConsumeResponse.Lost, _Mapping]] = ..., extended: _Optional[_Union[ConsumeResponse.Extended, _Mapping]] = ..., heartbeat: _Optional[_Union[_common_pb2.Heartbeat, _Mapping]] = ..., batch: _Optional[_Iterable[_Union[ConsumeResponse, _Mapping]]] = ...) -> None: ...

class QueueServiceExtendRequest(_message.Message):
    __slots__ = ("queue", "leases", "ttl")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    LEASES_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    queue: str
    leases: _containers.RepeatedCompositeFieldContainer[ItemLease]
    ttl: _duration_pb2.Duration
    def __init__(self, queue: _Optional[str] = ..., leases: _Optional[_Iterable[_Union[ItemLease, _Mapping]]] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class QueueServiceExtendResponse(_message.Message):
    __slots__ = ("results",)
    class Extended(_message.Message):
        __slots__ = ("ttl", "remaining")
        TTL_FIELD_NUMBER: _ClassVar[int]
        REMAINING_FIELD_NUMBER: _ClassVar[int]
        ttl: _duration_pb2.Duration
        remaining: _duration_pb2.Duration
        def __init__(self, ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...
    class Result(_message.Message):
        __slots__ = ("id", "extended", "ended", "error")
        ID_FIELD_NUMBER: _ClassVar[int]
        EXTENDED_FIELD_NUMBER: _ClassVar[int]
        ENDED_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        id: str
        extended: QueueServiceExtendResponse.Extended
        ended: LeaseOutcome
        error: _error_pb2.Status
        def __init__(self, id: _Optional[str] = ..., extended: _Optional[_Union[QueueServiceExtendResponse.Extended, _Mapping]] = ..., ended: _Optional[_Union[LeaseOutcome, str]] = ..., error: _Optional[_Union[_error_pb2.Status, _Mapping]] = ...) -> None: ...
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[QueueServiceExtendResponse.Result]
    def __init__(self, results: _Optional[_Iterable[_Union[QueueServiceExtendResponse.Result, _Mapping]]] = ...) -> None: ...

class SettleResult(_message.Message):
    __slots__ = ("id", "outcome", "error", "ending")
    ID_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ENDING_FIELD_NUMBER: _ClassVar[int]
    id: str
    outcome: LeaseOutcome
    error: _error_pb2.Status
    ending: ItemEnding
    def __init__(self, id: _Optional[str] = ..., outcome: _Optional[_Union[LeaseOutcome, str]] = ..., error: _Optional[_Union[_error_pb2.Status, _Mapping]] = ..., ending: _Optional[_Union[ItemEnding, str]] = ...) -> None: ...

class AckRequest(_message.Message):
    __slots__ = ("queue", "leases")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    LEASES_FIELD_NUMBER: _ClassVar[int]
    queue: str
    leases: _containers.RepeatedCompositeFieldContainer[ItemLease]
    def __init__(self, queue: _Optional[str] = ..., leases: _Optional[_Iterable[_Union[ItemLease, _Mapping]]] = ...) -> None: ...

class AckResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[SettleResult]
    def __init__(self, results: _Optional[_Iterable[_Union[SettleResult, _Mapping]]] = ...) -> None: ...

class Effect(_message.Message):
    __slots__ = ("put", "set", "increment", "delete")
    class Put(_message.Message):
        __slots__ = ("queue", "item")
        QUEUE_FIELD_NUMBER: _ClassVar[int]
        ITEM_FIELD_NUMBER: _ClassVar[int]
        queue: str
        item: NewItem
        def __init__(self, queue: _Optional[str] = ..., item: _Optional[_Union[NewItem, _Mapping]] = ...) -> None: ...
    class Set(_message.Message):
        __slots__ = ("key", "value", "text", "ttl")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        TEXT_FIELD_NUMBER: _ClassVar[int]
        TTL_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        text: str
        ttl: _duration_pb2.Duration
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ..., text: _Optional[str] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...
    class Increment(_message.Message):
        __slots__ = ("key", "delta", "ttl")
        KEY_FIELD_NUMBER: _ClassVar[int]
        DELTA_FIELD_NUMBER: _ClassVar[int]
        TTL_FIELD_NUMBER: _ClassVar[int]
        key: str
        delta: int
        ttl: _duration_pb2.Duration
        def __init__(self, key: _Optional[str] = ..., delta: _Optional[int] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...
    class Delete(_message.Message):
        __slots__ = ("key",)
        KEY_FIELD_NUMBER: _ClassVar[int]
        key: str
        def __init__(self, key: _Optional[str] = ...) -> None: ...
    PUT_FIELD_NUMBER: _ClassVar[int]
    SET_FIELD_NUMBER: _ClassVar[int]
    INCREMENT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    put: Effect.Put
    set: Effect.Set
    increment: Effect.Increment
    delete: Effect.Delete
    def __init__(self, put: _Optional[_Union[Effect.Put, _Mapping]] = ..., set: _Optional[_Union[Effect.Set, _Mapping]] = ..., increment: _Optional[_Union[Effect.Increment, _Mapping]] = ..., delete: _Optional[_Union[Effect.Delete, _Mapping]] = ...) -> None: ...

class AckThenRequest(_message.Message):
    __slots__ = ("queue", "lease", "effects", "result", "result_text", "allow_pending")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    EFFECTS_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    RESULT_TEXT_FIELD_NUMBER: _ClassVar[int]
    ALLOW_PENDING_FIELD_NUMBER: _ClassVar[int]
    queue: str
    lease: ItemLease
    effects: _containers.RepeatedCompositeFieldContainer[Effect]
    result: bytes
    result_text: str
    allow_pending: bool
    def __init__(self, queue: _Optional[str] = ..., lease: _Optional[_Union[ItemLease, _Mapping]] = ..., effects: _Optional[_Iterable[_Union[Effect, _Mapping]]] = ..., result: _Optional[bytes] = ..., result_text: _Optional[str] = ..., allow_pending: bool = ...) -> None: ...

class AckThenResponse(_message.Message):
    __slots__ = ("outcome", "effects", "ending")
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    EFFECTS_FIELD_NUMBER: _ClassVar[int]
    ENDING_FIELD_NUMBER: _ClassVar[int]
    outcome: LeaseOutcome
    effects: _containers.RepeatedScalarFieldContainer[EffectOutcome]
    ending: ItemEnding
    def __init__(self, outcome: _Optional[_Union[LeaseOutcome, str]] = ..., effects: _Optional[_Iterable[_Union[EffectOutcome, str]]] = ..., ending: _Optional[_Union[ItemEnding, str]] = ...) -> None: ...

class NackRequest(_message.Message):
    __slots__ = ("queue", "items")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    items: _containers.RepeatedCompositeFieldContainer[ItemNack]
    def __init__(self, queue: _Optional[str] = ..., items: _Optional[_Iterable[_Union[ItemNack, _Mapping]]] = ...) -> None: ...

class NackResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[SettleResult]
    def __init__(self, results: _Optional[_Iterable[_Union[SettleResult, _Mapping]]] = ...) -> None: ...

class GetItemRequest(_message.Message):
    __slots__ = ("queue", "id")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    queue: str
    id: str
    def __init__(self, queue: _Optional[str] = ..., id: _Optional[str] = ...) -> None: ...

class GetItemResponse(_message.Message):
    __slots__ = ("item",)
    ITEM_FIELD_NUMBER: _ClassVar[int]
    item: Item
    def __init__(self, item: _Optional[_Union[Item, _Mapping]] = ...) -> None: ...

class WaitForItemRequest(_message.Message):
    __slots__ = ("queue", "id", "wait_timeout")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    WAIT_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    queue: str
    id: str
    wait_timeout: _duration_pb2.Duration
    def __init__(self, queue: _Optional[str] = ..., id: _Optional[str] = ..., wait_timeout: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class WaitForItemResponse(_message.Message):
    __slots__ = ("item",)
    ITEM_FIELD_NUMBER: _ClassVar[int]
    item: Item
    def __init__(self, item: _Optional[_Union[Item, _Mapping]] = ...) -> None: ...

class GetQueueRequest(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    def __init__(self, queue: _Optional[str] = ...) -> None: ...

class GetQueueResponse(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: Queue
    def __init__(self, queue: _Optional[_Union[Queue, _Mapping]] = ...) -> None: ...

class ListQueuesRequest(_message.Message):
    __slots__ = ("prefix", "page_size", "page_token")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    page_size: int
    page_token: str
    def __init__(self, prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListQueuesResponse(_message.Message):
    __slots__ = ("queues", "next_page_token")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[Queue]
    next_page_token: str
    def __init__(self, queues: _Optional[_Iterable[_Union[Queue, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class ConfigureQueueRequest(_message.Message):
    __slots__ = ("queue", "lease_ttl", "max_attempts", "backoff_min", "backoff_max", "max_items", "done_retention", "max_in_flight", "rate_limit", "rate_period", "idle_expiry")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    LEASE_TTL_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_MIN_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_MAX_FIELD_NUMBER: _ClassVar[int]
    MAX_ITEMS_FIELD_NUMBER: _ClassVar[int]
    DONE_RETENTION_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    RATE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    RATE_PERIOD_FIELD_NUMBER: _ClassVar[int]
    IDLE_EXPIRY_FIELD_NUMBER: _ClassVar[int]
    queue: str
    lease_ttl: _duration_pb2.Duration
    max_attempts: int
    backoff_min: _duration_pb2.Duration
    backoff_max: _duration_pb2.Duration
    max_items: int
    done_retention: _duration_pb2.Duration
    max_in_flight: int
    rate_limit: int
    rate_period: _duration_pb2.Duration
    idle_expiry: _duration_pb2.Duration
    def __init__(self, queue: _Optional[str] = ..., lease_ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., max_attempts: _Optional[int] = ..., backoff_min: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., backoff_max: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., max_items: _Optional[int] = ..., done_retention: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., max_in_flight: _Optional[int] = ..., rate_limit: _Optional[int] = ..., rate_period: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., idle_expiry: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class ConfigureQueueResponse(_message.Message):
    __slots__ = ("settings",)
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    settings: QueueSettings
    def __init__(self, settings: _Optional[_Union[QueueSettings, _Mapping]] = ...) -> None: ...

class PauseQueueRequest(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    def __init__(self, queue: _Optional[str] = ...) -> None: ...

class PauseQueueResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ResumeQueueRequest(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    def __init__(self, queue: _Optional[str] = ...) -> None: ...

class ResumeQueueResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListItemsRequest(_message.Message):
    __slots__ = ("queue", "state", "page_size", "page_token", "with_payloads", "whole_front")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    WITH_PAYLOADS_FIELD_NUMBER: _ClassVar[int]
    WHOLE_FRONT_FIELD_NUMBER: _ClassVar[int]
    queue: str
    state: ItemState
    page_size: int
    page_token: str
    with_payloads: bool
    whole_front: bool
    def __init__(self, queue: _Optional[str] = ..., state: _Optional[_Union[ItemState, str]] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., with_payloads: bool = ..., whole_front: bool = ...) -> None: ...

class ListItemsResponse(_message.Message):
    __slots__ = ("items", "next_page_token", "is_front_whole")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    IS_FRONT_WHOLE_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[Item]
    next_page_token: str
    is_front_whole: bool
    def __init__(self, items: _Optional[_Iterable[_Union[Item, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., is_front_whole: bool = ...) -> None: ...

class RedriveRequest(_message.Message):
    __slots__ = ("queue", "ids", "all")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    queue: str
    ids: _containers.RepeatedScalarFieldContainer[str]
    all: bool
    def __init__(self, queue: _Optional[str] = ..., ids: _Optional[_Iterable[str]] = ..., all: bool = ...) -> None: ...

class RedriveResponse(_message.Message):
    __slots__ = ("redriven",)
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    redriven: int
    def __init__(self, redriven: _Optional[int] = ...) -> None: ...

class ItemResult(_message.Message):
    __slots__ = ("id", "found", "error")
    class Found(_message.Message):
        __slots__ = ("changed", "state")
        CHANGED_FIELD_NUMBER: _ClassVar[int]
        STATE_FIELD_NUMBER: _ClassVar[int]
        changed: bool
        state: ItemState
        def __init__(self, changed: bool = ..., state: _Optional[_Union[ItemState, str]] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    FOUND_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    id: str
    found: ItemResult.Found
    error: _error_pb2.Status
    def __init__(self, id: _Optional[str] = ..., found: _Optional[_Union[ItemResult.Found, _Mapping]] = ..., error: _Optional[_Union[_error_pb2.Status, _Mapping]] = ...) -> None: ...

class RescheduleRequest(_message.Message):
    __slots__ = ("queue", "ids", "delay")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    DELAY_FIELD_NUMBER: _ClassVar[int]
    queue: str
    ids: _containers.RepeatedScalarFieldContainer[str]
    delay: _duration_pb2.Duration
    def __init__(self, queue: _Optional[str] = ..., ids: _Optional[_Iterable[str]] = ..., delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class RescheduleResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[ItemResult]
    def __init__(self, results: _Optional[_Iterable[_Union[ItemResult, _Mapping]]] = ...) -> None: ...

class CancelRequest(_message.Message):
    __slots__ = ("queue", "ids", "even_if_leased", "forget_ids")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    EVEN_IF_LEASED_FIELD_NUMBER: _ClassVar[int]
    FORGET_IDS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    ids: _containers.RepeatedScalarFieldContainer[str]
    even_if_leased: bool
    forget_ids: bool
    def __init__(self, queue: _Optional[str] = ..., ids: _Optional[_Iterable[str]] = ..., even_if_leased: bool = ..., forget_ids: bool = ...) -> None: ...

class CancelResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[ItemResult]
    def __init__(self, results: _Optional[_Iterable[_Union[ItemResult, _Mapping]]] = ...) -> None: ...

class PurgeRequest(_message.Message):
    __slots__ = ("queue", "states", "forget_ids")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATES_FIELD_NUMBER: _ClassVar[int]
    FORGET_IDS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    states: _containers.RepeatedScalarFieldContainer[ItemState]
    forget_ids: bool
    def __init__(self, queue: _Optional[str] = ..., states: _Optional[_Iterable[_Union[ItemState, str]]] = ..., forget_ids: bool = ...) -> None: ...

class PurgeResponse(_message.Message):
    __slots__ = ("purged", "forgotten")
    PURGED_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    purged: int
    forgotten: int
    def __init__(self, purged: _Optional[int] = ..., forgotten: _Optional[int] = ...) -> None: ...

class DeleteQueueRequest(_message.Message):
    __slots__ = ("queue", "forget_ids")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    FORGET_IDS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    forget_ids: bool
    def __init__(self, queue: _Optional[str] = ..., forget_ids: bool = ...) -> None: ...

class DeleteQueueResponse(_message.Message):
    __slots__ = ("items", "forgotten")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    items: int
    forgotten: int
    def __init__(self, items: _Optional[int] = ..., forgotten: _Optional[int] = ...) -> None: ...

class QueueErrorDetails(_message.Message):
    __slots__ = ("retry_info",)
    RETRY_INFO_FIELD_NUMBER: _ClassVar[int]
    retry_info: _error_pb2.RetryInfo
    def __init__(self, retry_info: _Optional[_Union[_error_pb2.RetryInfo, _Mapping]] = ...) -> None: ...
