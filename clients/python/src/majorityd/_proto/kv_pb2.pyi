from google.protobuf import duration_pb2 as _duration_pb2
from majorityd._proto import error_pb2 as _error_pb2
from majorityd._proto import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class KeyValue(_message.Message):
    __slots__ = ("key", "value", "version", "remaining", "text")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: bytes
    version: int
    remaining: _duration_pb2.Duration
    text: str
    def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ..., version: _Optional[int] = ..., remaining: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., text: _Optional[str] = ...) -> None: ...

class Fence(_message.Message):
    __slots__ = ("lock", "token")
    LOCK_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    lock: str
    token: int
    def __init__(self, lock: _Optional[str] = ..., token: _Optional[int] = ...) -> None: ...

class GetRequest(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: str
    def __init__(self, key: _Optional[str] = ...) -> None: ...

class GetResponse(_message.Message):
    __slots__ = ("key_value", "version")
    KEY_VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    key_value: KeyValue
    version: int
    def __init__(self, key_value: _Optional[_Union[KeyValue, _Mapping]] = ..., version: _Optional[int] = ...) -> None: ...

class SetRequest(_message.Message):
    __slots__ = ("key", "value", "text", "ttl", "absent", "present", "version", "return_previous", "request_id", "fence")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    ABSENT_FIELD_NUMBER: _ClassVar[int]
    PRESENT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    RETURN_PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: bytes
    text: str
    ttl: _duration_pb2.Duration
    absent: bool
    present: bool
    version: int
    return_previous: bool
    request_id: str
    fence: Fence
    def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ..., text: _Optional[str] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., absent: bool = ..., present: bool = ..., version: _Optional[int] = ..., return_previous: bool = ..., request_id: _Optional[str] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ...) -> None: ...

class SetResponse(_message.Message):
    __slots__ = ("key_value", "previous", "repeated")
    KEY_VALUE_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    REPEATED_FIELD_NUMBER: _ClassVar[int]
    key_value: KeyValue
    previous: KeyValue
    repeated: bool
    def __init__(self, key_value: _Optional[_Union[KeyValue, _Mapping]] = ..., previous: _Optional[_Union[KeyValue, _Mapping]] = ..., repeated: bool = ...) -> None: ...

class DeleteRequest(_message.Message):
    __slots__ = ("key", "version", "return_previous", "request_id", "fence")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    RETURN_PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    key: str
    version: int
    return_previous: bool
    request_id: str
    fence: Fence
    def __init__(self, key: _Optional[str] = ..., version: _Optional[int] = ..., return_previous: bool = ..., request_id: _Optional[str] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ...) -> None: ...

class DeleteResponse(_message.Message):
    __slots__ = ("deleted", "version", "previous", "repeated")
    DELETED_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    REPEATED_FIELD_NUMBER: _ClassVar[int]
    deleted: bool
    version: int
    previous: KeyValue
    repeated: bool
    def __init__(self, deleted: bool = ..., version: _Optional[int] = ..., previous: _Optional[_Union[KeyValue, _Mapping]] = ..., repeated: bool = ...) -> None: ...

class IncrementRequest(_message.Message):
    __slots__ = ("key", "delta", "initial", "ttl", "request_id", "fence")
    KEY_FIELD_NUMBER: _ClassVar[int]
    DELTA_FIELD_NUMBER: _ClassVar[int]
    INITIAL_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    key: str
    delta: int
    initial: int
    ttl: _duration_pb2.Duration
    request_id: str
    fence: Fence
    def __init__(self, key: _Optional[str] = ..., delta: _Optional[int] = ..., initial: _Optional[int] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., request_id: _Optional[str] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ...) -> None: ...

class IncrementResponse(_message.Message):
    __slots__ = ("number", "version", "repeated")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REPEATED_FIELD_NUMBER: _ClassVar[int]
    number: int
    version: int
    repeated: bool
    def __init__(self, number: _Optional[int] = ..., version: _Optional[int] = ..., repeated: bool = ...) -> None: ...

class TouchRequest(_message.Message):
    __slots__ = ("key", "ttl", "request_id", "fence")
    KEY_FIELD_NUMBER: _ClassVar[int]
    TTL_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    key: str
    ttl: _duration_pb2.Duration
    request_id: str
    fence: Fence
    def __init__(self, key: _Optional[str] = ..., ttl: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., request_id: _Optional[str] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ...) -> None: ...

class TouchResponse(_message.Message):
    __slots__ = ("found", "version", "repeated")
    FOUND_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REPEATED_FIELD_NUMBER: _ClassVar[int]
    found: bool
    version: int
    repeated: bool
    def __init__(self, found: bool = ..., version: _Optional[int] = ..., repeated: bool = ...) -> None: ...

class BatchGetRequest(_message.Message):
    __slots__ = ("keys",)
    KEYS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, keys: _Optional[_Iterable[str]] = ...) -> None: ...

class BatchGetResponse(_message.Message):
    __slots__ = ("entries",)
    class Entry(_message.Message):
        __slots__ = ("key_value", "absent", "error", "version")
        class Absent(_message.Message):
            __slots__ = ()
            def __init__(self) -> None: ...
        KEY_VALUE_FIELD_NUMBER: _ClassVar[int]
        ABSENT_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        VERSION_FIELD_NUMBER: _ClassVar[int]
        key_value: KeyValue
        absent: BatchGetResponse.Entry.Absent
        error: _error_pb2.Status
        version: int
        def __init__(self, key_value: _Optional[_Union[KeyValue, _Mapping]] = ..., absent: _Optional[_Union[BatchGetResponse.Entry.Absent, _Mapping]] = ..., error: _Optional[_Union[_error_pb2.Status, _Mapping]] = ..., version: _Optional[int] = ...) -> None: ...
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[BatchGetResponse.Entry]
    def __init__(self, entries: _Optional[_Iterable[_Union[BatchGetResponse.Entry, _Mapping]]] = ...) -> None: ...

class BatchSetRequest(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[SetRequest]
    def __init__(self, items: _Optional[_Iterable[_Union[SetRequest, _Mapping]]] = ...) -> None: ...

class BatchSetResponse(_message.Message):
    __slots__ = ("results",)
    class Result(_message.Message):
        __slots__ = ("set", "error")
        SET_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        set: SetResponse
        error: _error_pb2.Status
        def __init__(self, set: _Optional[_Union[SetResponse, _Mapping]] = ..., error: _Optional[_Union[_error_pb2.Status, _Mapping]] = ...) -> None: ...
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[BatchSetResponse.Result]
    def __init__(self, results: _Optional[_Iterable[_Union[BatchSetResponse.Result, _Mapping]]] = ...) -> None: ...

class ListKeysRequest(_message.Message):
    __slots__ = ("prefix", "page_size", "page_token", "with_values")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    WITH_VALUES_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    page_size: int
    page_token: str
    with_values: bool
    def __init__(self, prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., with_values: bool = ...) -> None: ...

class ListKeysResponse(_message.Message):
    __slots__ = ("keys", "next_page_token")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedCompositeFieldContainer[KeyValue]
    next_page_token: str
    def __init__(self, keys: _Optional[_Iterable[_Union[KeyValue, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class WatchRequest(_message.Message):
    __slots__ = ("key", "prefix", "start_version", "heartbeat_interval")
    KEY_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    START_VERSION_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_INTERVAL_FIELD_NUMBER: _ClassVar[int]
    key: str
    prefix: str
    start_version: int
    heartbeat_interval: _duration_pb2.Duration
    def __init__(self, key: _Optional[str] = ..., prefix: _Optional[str] = ..., start_version: _Optional[int] = ..., heartbeat_interval: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class WatchResponse(_message.Message):
    __slots__ = ("value", "removed", "synced", "heartbeat")
    class Value(_message.Message):
        __slots__ = ("key_value", "missed")
        KEY_VALUE_FIELD_NUMBER: _ClassVar[int]
        MISSED_FIELD_NUMBER: _ClassVar[int]
        key_value: KeyValue
        missed: int
        def __init__(self, key_value: _Optional[_Union[KeyValue, _Mapping]] = ..., missed: _Optional[int] = ...) -> None: ...
    class Removed(_message.Message):
        __slots__ = ("key", "version", "missed")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VERSION_FIELD_NUMBER: _ClassVar[int]
        MISSED_FIELD_NUMBER: _ClassVar[int]
        key: str
        version: int
        missed: int
        def __init__(self, key: _Optional[str] = ..., version: _Optional[int] = ..., missed: _Optional[int] = ...) -> None: ...
    class Synced(_message.Message):
        __slots__ = ()
        def __init__(self) -> None: ...
    VALUE_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    SYNCED_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    value: WatchResponse.Value
    removed: WatchResponse.Removed
    synced: WatchResponse.Synced
    heartbeat: _common_pb2.Heartbeat
    def __init__(self, value: _Optional[_Union[WatchResponse.Value, _Mapping]] = ..., removed: _Optional[_Union[WatchResponse.Removed, _Mapping]] = ..., synced: _Optional[_Union[WatchResponse.Synced, _Mapping]] = ..., heartbeat: _Optional[_Union[_common_pb2.Heartbeat, _Mapping]] = ...) -> None: ...

class KvErrorDetails(_message.Message):
    __slots__ = ("retry_info",)
    RETRY_INFO_FIELD_NUMBER: _ClassVar[int]
    retry_info: _error_pb2.RetryInfo
    def __init__(self, retry_info: _Optional[_Union[_error_pb2.RetryInfo, _Mapping]] = ...) -> None: ...
