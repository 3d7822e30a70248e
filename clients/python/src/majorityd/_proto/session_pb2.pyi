from google.protobuf import duration_pb2 as _duration_pb2
from majorityd._proto import error_pb2 as _error_pb2
from majorityd._proto import lock_pb2 as _lock_pb2
from majorityd._proto import queue_pb2 as _queue_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SessionRequest(_message.Message):
    __slots__ = ("calls",)
    CALLS_FIELD_NUMBER: _ClassVar[int]
    calls: _containers.RepeatedCompositeFieldContainer[SessionCall]
    def __init__(self, calls: _Optional[_Iterable[_Union[SessionCall, _Mapping]]] = ...) -> None: ...

class SessionResponse(_message.Message):
    __slots__ = ("answers",)
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    answers: _containers.RepeatedCompositeFieldContainer[SessionAnswer]
    def __init__(self, answers: _Optional[_Iterable[_Union[SessionAnswer, _Mapping]]] = ...) -> None: ...

class SessionCall(_message.Message):
    __slots__ = ("id", "timeout", "heartbeat", "acquire", "extend", "release", "put", "reserve", "extend_items", "ack", "nack", "ack_then", "withdraw")
    class Heartbeat(_message.Message):
        __slots__ = ()
        def __init__(self) -> None: ...
    class Withdraw(_message.Message):
        __slots__ = ("id", "lease_id")
        ID_FIELD_NUMBER: _ClassVar[int]
        LEASE_ID_FIELD_NUMBER: _ClassVar[int]
        id: int
        lease_id: str
        def __init__(self, id: _Optional[int] = ..., lease_id: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    ACQUIRE_FIELD_NUMBER: _ClassVar[int]
    EXTEND_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    RESERVE_FIELD_NUMBER: _ClassVar[int]
    EXTEND_ITEMS_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    NACK_FIELD_NUMBER: _ClassVar[int]
    ACK_THEN_FIELD_NUMBER: _ClassVar[int]
    WITHDRAW_FIELD_NUMBER: _ClassVar[int]
    id: int
    timeout: _duration_pb2.Duration
    heartbeat: SessionCall.Heartbeat
    acquire: _lock_pb2.AcquireRequest
    extend: _lock_pb2.ExtendRequest
    release: _lock_pb2.ReleaseRequest
    put: _queue_pb2.PutRequest
    reserve: _queue_pb2.ReserveRequest
    extend_items: _queue_pb2.QueueServiceExtendRequest
    ack: _queue_pb2.AckRequest
    nack: _queue_pb2.NackRequest
    ack_then: _queue_pb2.AckThenRequest
    withdraw: SessionCall.Withdraw
    def __init__(self, id: _Optional[int] = ..., timeout: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., heartbeat: _Optional[_Union[SessionCall.Heartbeat, _Mapping]] = ..., acquire: _Optional[_Union[_lock_pb2.AcquireRequest, _Mapping]] = ..., extend: _Optional[_Union[_lock_pb2.ExtendRequest, _Mapping]] = ..., release: _Optional[_Union[_lock_pb2.ReleaseRequest, _Mapping]] = ..., put: _Optional[_Union[_queue_pb2.PutRequest, _Mapping]] = ..., reserve: _Optional[_Union[_queue_pb2.ReserveRequest, _Mapping]] = ..., extend_items: _Optional[_Union[_queue_pb2.QueueServiceExtendRequest, _Mapping]] = ..., ack: _Optional[_Union[_queue_pb2.AckRequest, _Mapping]] = ..., nack: _Optional[_Union[_queue_pb2.NackRequest, _Mapping]] = ..., ack_then: _Optional[_Union[_queue_pb2.AckThenRequest, _Mapping]] = ..., withdraw: _Optional[_Union[SessionCall.Withdraw, _Mapping]] = ...) -> None: ...

class SessionAnswer(_message.Message):
    __slots__ = ("id", "error", "heartbeat", "acquire", "extend", "release", "put", "reserve", "extend_items", "ack", "nack", "ack_then", "withdraw")
    class Beat(_message.Message):
        __slots__ = ("extended", "remaining", "failures", "replaced")
        EXTENDED_FIELD_NUMBER: _ClassVar[int]
        REMAINING_FIELD_NUMBER: _ClassVar[int]
        FAILURES_FIELD_NUMBER: _ClassVar[int]
        REPLACED_FIELD_NUMBER: _ClassVar[int]
        extended: int
        remaining: _duration_pb2.Duration
        failures: _containers.RepeatedCompositeFieldContainer[SessionAnswer.Failure]
        replaced: _containers.RepeatedCompositeFieldContainer[SessionAnswer.Failure]
        def __init__(self, extended: _Optional[int] = ..., remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., failures: _Optional[_Iterable[_Union[SessionAnswer.Failure, _Mapping]]] = ..., replaced: _Optional[_Iterable[_Union[SessionAnswer.Failure, _Mapping]]] = ...) -> None: ...
    class Withdrawal(_message.Message):
        __slots__ = ("withdrawn",)
        WITHDRAWN_FIELD_NUMBER: _ClassVar[int]
        withdrawn: bool
        def __init__(self, withdrawn: bool = ...) -> None: ...
    class Failure(_message.Message):
        __slots__ = ("lock", "item", "error", "lease_id")
        LOCK_FIELD_NUMBER: _ClassVar[int]
        ITEM_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        LEASE_ID_FIELD_NUMBER: _ClassVar[int]
        lock: str
        item: SessionAnswer.Item
        error: _error_pb2.Status
        lease_id: str
        def __init__(self, lock: _Optional[str] = ..., item: _Optional[_Union[SessionAnswer.Item, _Mapping]] = ..., error: _Optional[_Union[_error_pb2.Status, _Mapping]] = ..., lease_id: _Optional[str] = ...) -> None: ...
    class Item(_message.Message):
        __slots__ = ("queue", "id")
        QUEUE_FIELD_NUMBER: _ClassVar[int]
        ID_FIELD_NUMBER: _ClassVar[int]
        queue: str
        id: str
        def __init__(self, queue: _Optional[str] = ..., id: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    ACQUIRE_FIELD_NUMBER: _ClassVar[int]
    EXTEND_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    RESERVE_FIELD_NUMBER: _ClassVar[int]
    EXTEND_ITEMS_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    NACK_FIELD_NUMBER: _ClassVar[int]
    ACK_THEN_FIELD_NUMBER: _ClassVar[int]
    WITHDRAW_FIELD_NUMBER: _ClassVar[int]
    id: int
    error: _error_pb2.Status
    heartbeat: SessionAnswer.Beat
    acquire: _lock_pb2.AcquireResponse
    extend: _lock_pb2.ExtendResponse
    release: _lock_pb2.ReleaseResponse
    put: _queue_pb2.PutResponse
    reserve: _queue_pb2.ReserveResponse
    extend_items: _queue_pb2.QueueServiceExtendResponse
    ack: _queue_pb2.AckResponse
    nack: _queue_pb2.NackResponse
    ack_then: _queue_pb2.AckThenResponse
    withdraw: SessionAnswer.Withdrawal
    def __init__(self, id: _Optional[int] = ..., error: _Optional[_Union[_error_pb2.Status, _Mapping]] = ..., heartbeat: _Optional[_Union[SessionAnswer.Beat, _Mapping]] = ..., acquire: _Optional[_Union[_lock_pb2.AcquireResponse, _Mapping]] = ..., extend: _Optional[_Union[_lock_pb2.ExtendResponse, _Mapping]] = ..., release: _Optional[_Union[_lock_pb2.ReleaseResponse, _Mapping]] = ..., put: _Optional[_Union[_queue_pb2.PutResponse, _Mapping]] = ..., reserve: _Optional[_Union[_queue_pb2.ReserveResponse, _Mapping]] = ..., extend_items: _Optional[_Union[_queue_pb2.QueueServiceExtendResponse, _Mapping]] = ..., ack: _Optional[_Union[_queue_pb2.AckResponse, _Mapping]] = ..., nack: _Optional[_Union[_queue_pb2.NackResponse, _Mapping]] = ..., ack_then: _Optional[_Union[_queue_pb2.AckThenResponse, _Mapping]] = ..., withdraw: _Optional[_Union[SessionAnswer.Withdrawal, _Mapping]] = ...) -> None: ...
