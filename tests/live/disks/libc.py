"""Source code for test programs, with the calls that conda's builds of Python lack."""

LIBC_CALLS = """
import ctypes
def call_libc(name, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) < 0:
        raise OSError(ctypes.get_errno(), name)
def pwritev2(file, data, offset, flags):
    vector = (ctypes.c_char_p * 2)(data, len(data))
    call_libc("pwritev2", file, vector, 1, ctypes.c_long(offset), flags)
def copy_file_range(source, target, length, *offsets):
    source_at, target_at = [ctypes.byref(ctypes.c_long(offset)) for offset in offsets] or [None, None]
    call_libc("copy_file_range", source, source_at, target, target_at, ctypes.c_long(length), 0)
RWF_DSYNC, RWF_NOWAIT, RWF_APPEND = 2, 8, 16
"""
