"""Shorten the files of an AOF: cut a torn end, or set damaged data aside. Performs I/O: files.

Damage takes acknowledged writes away, so the node must not claim to have them. `length_record.py` remembers that.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hashslot.node.aof import length_record
from hashslot.node.aof.batches import BatchHeader, format_batch_header
from hashslot.node.aof.file_format import explain_converted_line_ends
from hashslot.node.aof.verified_file import VerifiedFile
from hashslot.node.base.files import sync_file, sync_path
from hashslot.node.base.logs import log
from hashslot.node.binary.errors import LoadError
from hashslot.node.settings.config import Config
from hashslot.node.text.terminal import format_command

_ZEROS_BYTES = 1 << 18


def repair_for_loading(files: Sequence[VerifiedFile], config: Config, *, has_other_copy: bool) -> None:
    """Remove all that follows the content of `files`. After damage, that includes the content of the later files.

    Damaged data is set aside only if the node's shard `has_other_copy`, or `aof-load-corrupt-tail-max-size` allows it.

    Raises: LoadError, without a change, if the files must not be repaired; OSError.
    """
    for index, file in enumerate(files):
        later = [each for each in files[index + 1 :] if each.size or each.damage]
        leaves_gap = later and has_other_copy and file.end < length_record.read_length(file.path)
        if file.damage or leaves_gap:
            _set_damage_aside(file, later, config, has_other_copy=has_other_copy)
            break
        if file.is_torn and not config.aof_load_truncated:
            raise make_damage_error(file, "the file ends in the middle of a write (aof-load-truncated is no)")
        if file.cut_batch is not None:
            _rewrite_as_last_batch(file, file.cut_batch, file.end)
            file.on_cut_batch_rewritten()
    for file in files:
        if file.trailing_bytes:
            remove_unwritten_end(file)


def make_damage_error(file: VerifiedFile, reason: str) -> LoadError:
    """Return the error that says why nothing after the content of `file` can be loaded, and what to do."""
    fix = format_command("hashslot", "aof", "check", "--fix", file.path.parent)
    return LoadError(
        f"The append-only file {file.path} cannot be loaded, at offset {file.end}: {reason}. It was not changed; "
        f"to keep the data before that offset, make a copy and run `{fix}`"
    )


def _set_damage_aside(file: VerifiedFile, later: Sequence[VerifiedFile], config: Config, *, has_other_copy: bool) -> None:
    """Move the damaged end of `file`, and the content of the `later` files, to backup files. Raises: LoadError; OSError."""
    reason = file.damage or "it has been shortened, but is not the last file"
    tail_bytes = file.trailing_bytes
    if conversion := explain_converted_line_ends(file.path, 0):
        raise LoadError(f"The append-only file {file.path} cannot be loaded: {conversion}")
    if not has_other_copy:
        if later or not config.aof_load_corrupt_tail_max_size:
            raise make_damage_error(file, reason)
        if tail_bytes >= config.aof_load_corrupt_tail_max_size:
            limit = f"its last {tail_bytes} bytes are not below aof-load-corrupt-tail-max-size"
            raise make_damage_error(file, f"{reason} ({limit})")
    for each in reversed(later):  # In this order, a crash leaves no gap.
        set_rest_aside(each, 0)
    backup = set_rest_aside(file, file.size)
    why = "so that another node's copy can replace it" if has_other_copy else "as aof-load-corrupt-tail-max-size allows"
    text = "%s is corrupt at offset %d: %s. Moved its last %d bytes to %s, %s"
    log.warning(text, file.path, file.end, reason, tail_bytes, backup, why)


def remove_unwritten_end(file: VerifiedFile) -> None:
    """Truncate the prepared space or the torn write that follows the content of `file`. Raises: OSError."""
    status = file.path.stat()
    with file.path.open("r+b") as output:
        if file.is_torn:  # Some file systems could show its intact batches again after the next power loss.
            output.seek(file.end)
            for start in range(file.end, status.st_size, _ZEROS_BYTES):
                output.write(bytes(min(_ZEROS_BYTES, status.st_size - start)))
            output.flush()
            sync_file(output.fileno())
            text = "%s ended in the middle of a write; truncated its last %d bytes, from offset %d"
            log.warning(text, file.path, status.st_size - file.end, file.end)
        output.truncate(file.end)
    file.on_truncated(file.size, file.end)
    with suppress(PermissionError):
        os.utime(file.path, ns=(status.st_atime_ns, status.st_mtime_ns))  # That gives the age of a replica's data.


def set_rest_aside(file: VerifiedFile, size: int) -> Path:
    """Like `truncate_content`, but record the loss, and return the path of a new file that has the removed bytes."""
    backup = length_record.back_up_tail(file.path, file.locate(size)[0])
    truncate_content(file, size)
    return backup


def truncate_content(file: VerifiedFile, size: int) -> None:
    """Durably truncate `file` after `size` bytes of its content, which end with a whole request. Raises: OSError."""
    end, divided = file.locate(size)
    _truncate_durably(file.path, end if divided is None else min(divided.end, file.end))
    file.on_truncated(size, end if divided is None else _rewrite_as_last_batch(file, divided, end))


def _rewrite_as_last_batch(file: VerifiedFile, batch: BatchHeader, end: int) -> int:
    """Give the last `batch` of `file` a header for its payload up to the offset `end`, cut the rest, and return its new end.

    If a crash leaves the rest, that reads as plain requests. Raises: OSError.
    """
    assert file.salt is not None
    with file.path.open("r+b") as output:
        output.seek(batch.payload_start)
        payload = output.read(end - batch.payload_start)
        output.seek(batch.start)
        output.write(format_batch_header(payload, file.salt, batch.start, batch.unsynced) + payload)
        output.flush()
        sync_file(output.fileno())
        end = output.tell()
    _truncate_durably(file.path, end)
    return end


def _truncate_durably(path: Path, size: int) -> None:
    """Truncate the file at `path` to `size` bytes, and fsync it. Raises: OSError."""
    os.truncate(path, size)
    sync_path(path)
