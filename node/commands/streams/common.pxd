# Types for the compiled form of common.py (see node/native/compiled_modules.py).

from libc.stdint cimport int64_t

from hashslot.node.kernels.streams cimport format_id, parse_plain_id
from hashslot.node.state.context cimport Context
from hashslot.node.types.streams.groups cimport Consumer, ConsumerGroup
from hashslot.node.types.streams.stream cimport EntryRange, Stream

cdef object EncodedArray

cpdef parse_stream_id(bytes text, missing_sequence=*)
cpdef list parse_leading_ids(list texts)
cpdef parse_id_or_bound(bytes text, missing_sequence=*)
cpdef parse_range_start(bytes text)
cpdef parse_range_end(bytes text)
cpdef encode_range(Stream stream, low, high, int64_t count, bint reverse)
cpdef tuple lookup_group(Context ctx, bytes key, bytes name)
cpdef tuple get_or_create_consumer(Context ctx, bytes key, ConsumerGroup group, bytes name)
cpdef propagate_delivery(Context ctx, list key_and_group, ConsumerGroup group, bytes id_text, delivery)
cpdef propagate_group_position(Context ctx, list key_and_group, ConsumerGroup group)
