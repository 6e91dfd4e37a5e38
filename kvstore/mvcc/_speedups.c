/* C versions of the functions of kvstore that are marked with @accelerated.
 *
 * Each gets its Python function as `fallback`, and calls it for damaged or unusual input. So all
 * errors are raised by Python code. records.py describes the formats.
 */

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdint.h>
#include <string.h>

enum { TOMBSTONE = 1, PREVIOUS_TOMBSTONE = 2, LEVELS_SHIFT = 4, SKIP_INTERVAL = 16 };
enum { CRC_BYTES = 4, NAME_BYTES = 12, FIELD_BYTES_MAX = 11 };
/* Offsets. Both heads and records begin with the checksum, the flags and the name of a record. */
enum { FLAGS = 4, NAME = 5, RECORD_LINKS = 17 };
enum { HEAD_CREATE = 17, HEAD_VERSION = 25, HEAD_LEASE = 33, HEAD_DEPTH = 41, HEAD_LINKS = 49 };
/* Tags of the fields of KeyValue, and of RangeResponse.kvs. */
enum { KEY = 0x0A, CREATE = 0x10, MOD = 0x18, VERSION = 0x20, VALUE = 0x2A, LEASE = 0x30 };
enum { KVS = 0x12 };

#define DATA(bytes) ((uint8_t *)PyBytes_AS_STRING(bytes))
#define SIZE(bytes) PyBytes_GET_SIZE(bytes)
#define FUNCTION(name) \
    static PyObject *name(PyObject *fallback, PyObject *const *args, Py_ssize_t count)
/* Passes on an exception that is set, or else the result of the Python function. */
#define FALLBACK() (PyErr_Occurred() ? NULL : PyObject_Vectorcall(fallback, args, count, NULL))

static PyObject *crc32c; /* consensus.runtime.checksums.crc32c */

/* -- bytes and checksums ----------------------------------------------------------------------- */

static int is_bytes(PyObject *object, Py_ssize_t size_min)
{
    return object != NULL && PyBytes_CheckExact(object) && SIZE(object) >= size_min;
}

static int is_name(PyObject *object)
{
    return is_bytes(object, 0) && SIZE(object) == NAME_BYTES;
}

static int is_less(PyObject *left, PyObject *right)
{
    int order = memcmp(DATA(left), DATA(right), Py_MIN(SIZE(left), SIZE(right)));
    return order ? order < 0 : SIZE(left) < SIZE(right);
}

static PyObject *tail(PyObject *bytes, Py_ssize_t start)
{
    return PyBytes_FromStringAndSize((char *)DATA(bytes) + start, SIZE(bytes) - start);
}

/* Returns a tuple of two new references; faster than Py_BuildValue. */
static PyObject *new_pair(PyObject *first, PyObject *second)
{
    PyObject *pair = first != NULL && second != NULL ? PyTuple_Pack(2, first, second) : NULL;
    Py_XDECREF(first);
    Py_XDECREF(second);
    return pair;
}

/* Appends a new reference to a list in a tuple. */
static int append_new(PyObject *lists, int number, PyObject *item)
{
    int done = item != NULL && PyList_Append(PyTuple_GET_ITEM(lists, number), item) == 0;
    Py_XDECREF(item);
    return done;
}

static uint64_t read_number(const uint8_t *at, int size)
{
    uint64_t number = 0;
    while (size--)
        number = number << 8 | *at++;
    return number;
}

static void write_number(uint8_t *at, int size, uint64_t number)
{
    for (; size--; number >>= 8)
        at[size] = (uint8_t)number;
}

/* Writes a tag and a varint; returns the position after them. */
static uint8_t *write_varint(uint8_t *at, uint8_t tag, uint64_t number)
{
    *at++ = tag;
    for (; number > 127; number >>= 7)
        *at++ = (uint8_t)(number | 128);
    *at++ = (uint8_t)number;
    return at;
}

static uint8_t *write_bytes(uint8_t *at, uint8_t tag, const uint8_t *data, Py_ssize_t size)
{
    at = write_varint(at, tag, size);
    memcpy(at, data, size);
    return at + size;
}

#if defined(__x86_64__) && defined(__GNUC__)
#define CRC_INSTRUCTION
/* For short values, a call of the library takes longer than the computation. */
__attribute__((target("sse4.2")))
static uint32_t extend_crc(uint32_t crc, const uint8_t *at, Py_ssize_t size)
{
    for (uint64_t word; size >= 8; at += 8, size -= 8) {
        memcpy(&word, at, 8);
        crc = (uint32_t)__builtin_ia32_crc32di(crc, word);
    }
    while (size--)
        crc = __builtin_ia32_crc32qi(crc, *at++);
    return crc;
}
#endif

/* Returns the checksum that `stored` must begin with; -1 with an exception. */
static int64_t checksum(PyObject *name, PyObject *stored)
{
#ifdef CRC_INSTRUCTION
    if (SIZE(stored) < 4096 && __builtin_cpu_supports("sse4.2"))
        return ~extend_crc(extend_crc(UINT32_MAX, DATA(name), SIZE(name)),
                           DATA(stored) + CRC_BYTES, SIZE(stored) - CRC_BYTES);
#endif
    PyObject *covered = PyBytes_FromStringAndSize(NULL, SIZE(name) + SIZE(stored) - CRC_BYTES);
    if (covered == NULL)
        return -1;
    memcpy(DATA(covered), DATA(name), SIZE(name));
    memcpy(DATA(covered) + SIZE(name), DATA(stored) + CRC_BYTES, SIZE(stored) - CRC_BYTES);
    PyObject *number = PyObject_CallOneArg(crc32c, covered);
    Py_DECREF(covered);
    int64_t result = number == NULL ? -1 : PyLong_AsLongLong(number);
    Py_XDECREF(number);
    return result;
}

static int is_intact(PyObject *name, PyObject *stored)
{
    return is_bytes(name, 0) && is_bytes(stored, CRC_BYTES) &&
           checksum(name, stored) == (int64_t)read_number(DATA(stored), CRC_BYTES);
}

static int set_checksum(PyObject *name, PyObject *stored)
{
    int64_t sum = checksum(name, stored);
    write_number(DATA(stored), CRC_BYTES, sum);
    return sum >= 0;
}

/* Returns the offset of the payload in an intact record that is no tombstone, or 0. */
static Py_ssize_t live_payload_start(PyObject *name, PyObject *record)
{
    if (!is_bytes(record, RECORD_LINKS) || !is_intact(name, record))
        return 0;
    uint8_t flags = DATA(record)[FLAGS];
    Py_ssize_t start = RECORD_LINKS + (flags >> LEVELS_SHIFT) * NAME_BYTES;
    return flags & TOMBSTONE || start > SIZE(record) ? 0 : start;
}

/* -- records.py -------------------------------------------------------------------------------- */

FUNCTION(verify_checksum) /* table, name, stored */
{
    return count == 3 && is_intact(args[1], args[2]) ? tail(args[2], CRC_BYTES) : FALLBACK();
}

FUNCTION(decode_live_payload) /* name, stored */
{
    Py_ssize_t start = count == 2 ? live_payload_start(args[0], args[1]) : 0;
    return start ? tail(args[1], start) : FALLBACK();
}

FUNCTION(encode_change) /* key, value or None, lease, name, head or None */
{
    static const uint8_t no_head[HEAD_LINKS];
    if (count != 5 || !is_bytes(args[0], 1) || !(args[1] == Py_None || is_bytes(args[1], 0)) ||
        !is_name(args[3]) || !(args[4] == Py_None || is_bytes(args[4], HEAD_LINKS)))
        return FALLBACK();
    PyObject *key = args[0], *value = args[1], *name = args[3];
    int deletes = value == Py_None, is_new = args[4] == Py_None;
    const uint8_t *old = is_new ? no_head : DATA(args[4]);
    Py_ssize_t head_size = is_new ? HEAD_LINKS : SIZE(args[4]);
    Py_ssize_t value_size = deletes ? 0 : SIZE(value);
    uint64_t revision = read_number(DATA(name), 8), depth = read_number(old + HEAD_DEPTH, 8) + 1;
    uint64_t lease = PyLong_AsLongLong(args[2]), create = 0, version = 0;
    if (PyErr_Occurred() || !revision || depth % SKIP_INTERVAL == 0)
        return FALLBACK();
    if (!deletes) {
        version = read_number(old + HEAD_VERSION, 8) + 1;
        create = version == 1 ? revision : read_number(old + HEAD_CREATE, 8);
    }

    if ((revision | create | version) > INT64_MAX)
        return FALLBACK();

    PyObject *result = NULL, *head = NULL;
    PyObject *record = PyBytes_FromStringAndSize(
        NULL, RECORD_LINKS + 6 * FIELD_BYTES_MAX + SIZE(key) + value_size);
    if (record == NULL || (head = PyBytes_FromStringAndSize(NULL, head_size)) == NULL)
        goto done;
    uint8_t *at = DATA(head);
    memcpy(at, old, head_size);
    at[FLAGS] = deletes ? TOMBSTONE : 0;
    memcpy(at + NAME, DATA(name), NAME_BYTES);
    write_number(at + HEAD_CREATE, 8, create);
    write_number(at + HEAD_VERSION, 8, version);
    write_number(at + HEAD_LEASE, 8, lease);
    write_number(at + HEAD_DEPTH, 8, depth);

    at = DATA(record);
    at[FLAGS] = (deletes ? TOMBSTONE : 0) | (old[FLAGS] & TOMBSTONE ? PREVIOUS_TOMBSTONE : 0);
    memcpy(at + NAME, old + NAME, NAME_BYTES);
    at = write_bytes(at + RECORD_LINKS, KEY, DATA(key), SIZE(key));
    if (create)
        at = write_varint(at, CREATE, create);
    at = write_varint(at, MOD, revision);
    if (version)
        at = write_varint(at, VERSION, version);
    if (value_size)
        at = write_bytes(at, VALUE, DATA(value), value_size);
    if (lease)
        at = write_varint(at, LEASE, lease);
    if (_PyBytes_Resize(&record, at - DATA(record)) == 0 && set_checksum(name, record) &&
        set_checksum(key, head))
        result = PyTuple_Pack(2, record, head);
done:
    Py_XDECREF(record);
    Py_XDECREF(head);
    return result;
}

FUNCTION(live_names) /* heads, before */
{
    if (count != 2 || !PyList_CheckExact(args[0]) || !is_name(args[1]))
        return FALLBACK();
    PyObject *names = PyList_New(PyList_GET_SIZE(args[0]));
    for (Py_ssize_t at = 0; names != NULL && at < PyList_GET_SIZE(names); at++) {
        PyObject *head = PyList_GetItem(args[0], at), *name;
        if (!is_bytes(head, HEAD_LINKS))
            name = NULL;
        else if (memcmp(DATA(head) + NAME, DATA(args[1]), NAME_BYTES) >= 0)
            name = Py_NewRef(Py_None);
        else
            name = PyBytes_FromStringAndSize(
                (char *)DATA(head) + NAME, DATA(head)[FLAGS] & TOMBSTONE ? 0 : NAME_BYTES);
        PyList_SET_ITEM(names, at, name);
        if (name == NULL)
            Py_CLEAR(names);
    }
    return names != NULL ? names : FALLBACK();
}

/* -- batches.py -------------------------------------------------------------------------------- */

/* Returns an iterator over the rows from `start` on; NULL if there are none, or after an error. */
static PyObject *rows_from(PyObject *cursor, PyObject *start)
{
    PyObject *found = PyObject_CallMethod(cursor, "set_range", "O", start);
    PyObject *rows = found == Py_True ? PyObject_GetIter(cursor) : NULL;
    Py_XDECREF(found);
    return rows;
}

FUNCTION(read_rows) /* cursor, table, start, end or None, rows_max, bytes_max */
{
    if (count != 6 || !is_bytes(args[2], 1) || !(args[3] == Py_None || is_bytes(args[3], 0)))
        return FALLBACK();
    PyObject *start = args[2], *end = args[3], *last = NULL;
    PyObject *result = NULL, *names = NULL, *values = NULL, *rows = NULL, *row = NULL;
    Py_ssize_t rows_left = PyLong_AsSsize_t(args[4]), bytes_left = PyLong_AsSsize_t(args[5]);
    int full = 0;
    if (PyErr_Occurred() || !(names = PyList_New(0)) || !(values = PyList_New(0)) ||
        !(rows = rows_from(args[0], start)))
        goto done;
    while (!full && (row = PyIter_Next(rows)) != NULL) {
        if (!PyTuple_CheckExact(row) || PyTuple_GET_SIZE(row) != 2)
            goto done;
        PyObject *name = PyTuple_GET_ITEM(row, 0), *value = PyTuple_GET_ITEM(row, 1);
        if (!is_intact(name, value) || (last ? !is_less(last, name) : is_less(name, start)))
            goto done;
        if (end != Py_None && !is_less(name, end))
            break;
        if (PyList_Append(names, name) < 0 || PyList_Append(values, value) < 0)
            goto done;
        last = name;
        bytes_left -= SIZE(value);
        full = --rows_left <= 0 || bytes_left < 0;
        Py_CLEAR(row);
    }
    if (!PyErr_Occurred())
        result = PyTuple_Pack(3, names, values, full ? Py_True : Py_False);
done:
    Py_XDECREF(row);
    Py_XDECREF(rows);
    Py_XDECREF(names);
    Py_XDECREF(values);
    return result != NULL ? result : FALLBACK();
}

FUNCTION(read_pairs) /* cursor, names, bytes_max */
{
    if (count != 3 || !PyList_CheckExact(args[1]))
        return FALLBACK();
    PyObject *names = args[1], *result = NULL, *get = NULL, *pairs = NULL, *record = NULL;
    Py_ssize_t bytes_left = PyLong_AsSsize_t(args[2]), size = 0, at = 0;
    if (PyErr_Occurred() || !(get = PyObject_GetAttrString(args[0], "get")) ||
        !(pairs = PyBytes_FromStringAndSize(NULL, 0)))
        goto done;
    for (; at < PyList_GET_SIZE(names) && bytes_left >= 0; at++) {
        PyObject *name = Py_NewRef(PyList_GET_ITEM(names, at));
        Py_XSETREF(record, PyObject_CallOneArg(get, name));
        Py_ssize_t start = live_payload_start(name, record);
        Py_DECREF(name);
        if (!start)
            goto done;
        bytes_left -= SIZE(record);
        /* A field is shorter than its record. The other records probably have a similar size. */
        Py_ssize_t needed = size + SIZE(record);
        if (needed > SIZE(pairs)) {
            int64_t others = (int64_t)SIZE(record) * (PyList_GET_SIZE(names) - at);
            if (_PyBytes_Resize(&pairs, needed + Py_MAX(0, Py_MIN(others, bytes_left))) < 0)
                goto done;
        }
        uint8_t *next = write_bytes(DATA(pairs) + size, KVS, DATA(record) + start,
                                    SIZE(record) - start);
        size = next - DATA(pairs);
    }
    if (_PyBytes_Resize(&pairs, size) == 0)
        result = Py_BuildValue("On", pairs, at);
done:
    Py_XDECREF(get);
    Py_XDECREF(pairs);
    Py_XDECREF(record);
    return result != NULL ? result : FALLBACK();
}

FUNCTION(key_pairs) /* keys, heads, revision, start, wanted */
{
    if (count != 5 || !PyList_CheckExact(args[0]) || !PyList_CheckExact(args[1]))
        return FALLBACK();
    int64_t revision = PyLong_AsLongLong(args[2]);
    Py_ssize_t start = PyLong_AsSsize_t(args[3]), wanted = PyLong_AsSsize_t(args[4]);
    PyObject *keys = args[0], *heads = args[1];
    if (PyErr_Occurred() || revision < 0 || start < 0 || Py_SIZE(keys) != Py_SIZE(heads))
        return FALLBACK();
    Py_ssize_t end = start, found = 0, size_max = 0;
    for (; end < Py_SIZE(keys) && found < wanted; end++) {
        PyObject *key = PyList_GET_ITEM(keys, end), *head = PyList_GET_ITEM(heads, end);
        if (!is_bytes(key, 1) || !is_bytes(head, HEAD_LINKS))
            return FALLBACK();
        if (read_number(DATA(head) + NAME, 8) > (uint64_t)revision)
            break;
        found += !(DATA(head)[FLAGS] & TOMBSTONE);
        size_max += SIZE(key) + 6 * FIELD_BYTES_MAX;
    }
    PyObject *pairs = PyBytes_FromStringAndSize(NULL, size_max);
    if (pairs == NULL)
        return NULL;
    uint8_t *at = DATA(pairs);
    for (; start < end; start++) {
        PyObject *key = PyList_GET_ITEM(keys, start);
        const uint8_t *head = DATA(PyList_GET_ITEM(heads, start));
        if (head[FLAGS] & TOMBSTONE)
            continue;
        /* The pair is moved when its length, and so the size of its prefix, is known. */
        uint8_t *pair = at + FIELD_BYTES_MAX, *next = write_bytes(pair, KEY, DATA(key), SIZE(key));
        next = write_varint(next, CREATE, read_number(head + HEAD_CREATE, 8));
        next = write_varint(next, MOD, read_number(head + NAME, 8));
        next = write_varint(next, VERSION, read_number(head + HEAD_VERSION, 8));
        uint64_t lease = read_number(head + HEAD_LEASE, 8);
        if (lease)
            next = write_varint(next, LEASE, lease);
        at = write_varint(at, KVS, next - pair);
        memmove(at, pair, next - pair);
        at += next - pair;
    }
    if (_PyBytes_Resize(&pairs, at - DATA(pairs)) < 0)
        return NULL;
    return Py_BuildValue("Nnn", pairs, found, end);
}

/* -- etcdsnapshot/exporting.py and bbolt_writer.py --------------------------------------------- */

enum { PAGE_BYTES = 4096, PAGE_HEADER_BYTES = 16, ELEMENT_BYTES = 16, ELEMENTS_MIN = 2 };
enum { LEAF_PAGE = 2, ETCD_NAME_BYTES = 17 };

#define ITEM_KEY(items, at) PyTuple_GET_ITEM(PyList_GET_ITEM(items, at), 0)
#define ITEM_VALUE(items, at) PyTuple_GET_ITEM(PyList_GET_ITEM(items, at), 1)

FUNCTION(etcd_items) /* names, records */
{
    if (count != 2 || !PyList_CheckExact(args[0]) || !PyList_CheckExact(args[1]) ||
        Py_SIZE(args[0]) != Py_SIZE(args[1]))
        return FALLBACK();
    PyObject *items = PyList_New(Py_SIZE(args[0]));
    for (Py_ssize_t at = 0; items != NULL && at < Py_SIZE(items); at++) {
        PyObject *name = PyList_GetItem(args[0], at), *record = PyList_GetItem(args[1], at);
        PyObject *item = NULL;
        uint8_t flags = is_bytes(record, RECORD_LINKS) ? DATA(record)[FLAGS] : 0;
        Py_ssize_t start = RECORD_LINKS + (flags >> LEVELS_SHIFT) * NAME_BYTES;
        if (is_name(name) && is_bytes(record, start)) {
            char key[ETCD_NAME_BYTES + 1] = {[8] = '_', [ETCD_NAME_BYTES] = 't'};
            memcpy(key, DATA(name), 8);
            memcpy(key + ETCD_NAME_BYTES - 4, DATA(name) + 8, 4);
            Py_ssize_t key_size = ETCD_NAME_BYTES + (flags & TOMBSTONE);
            item = new_pair(PyBytes_FromStringAndSize(key, key_size), tail(record, start));
        }
        PyList_SET_ITEM(items, at, item);
        if (item == NULL)
            Py_CLEAR(items);
    }
    return items != NULL ? items : FALLBACK();
}

static uint8_t *write_little_endian(uint8_t *at, int size, uint64_t number)
{
    for (; size--; number >>= 8)
        *at++ = (uint8_t)number;
    return at;
}

/* Returns the end of the leaf that begins with item `first`, and sets the number of its pages. */
static Py_ssize_t leaf_end(PyObject *items, Py_ssize_t first, Py_ssize_t *pages)
{
    size_t used = PAGE_HEADER_BYTES;
    Py_ssize_t end = first;
    for (; end < Py_SIZE(items); end++) {
        size_t size = ELEMENT_BYTES + SIZE(ITEM_KEY(items, end)) + SIZE(ITEM_VALUE(items, end));
        if (size > -used % PAGE_BYTES && end - first >= ELEMENTS_MIN)
            break;
        used += size;
    }
    *pages = (used + PAGE_BYTES - 1) / PAGE_BYTES;
    return end;
}

FUNCTION(pack_leaves) /* items, flags, page_id */
{
    if (count != 3 || !PyList_CheckExact(args[0]))
        return FALLBACK();
    PyObject *items = args[0];
    Py_ssize_t flags = PyLong_AsSsize_t(args[1]), page_id = PyLong_AsSsize_t(args[2]);
    Py_ssize_t pages = 0, all_pages = 0;
    for (Py_ssize_t at = 0; at < Py_SIZE(items); at++) {
        PyObject *item = PyList_GET_ITEM(items, at);
        if (!PyTuple_CheckExact(item) || Py_SIZE(item) != 2 || !is_bytes(ITEM_KEY(items, at), 0) ||
            !is_bytes(ITEM_VALUE(items, at), 0))
            return FALLBACK();
    }
    for (Py_ssize_t at = 0; at < Py_SIZE(items); all_pages += pages)
        at = leaf_end(items, at, &pages);
    PyObject *result = PyErr_Occurred() ? NULL : Py_BuildValue(
        "N[]", PyBytes_FromStringAndSize(NULL, all_pages * PAGE_BYTES));
    if (result == NULL)
        return NULL;
    uint8_t *node = DATA(PyTuple_GET_ITEM(result, 0));
    for (Py_ssize_t at = 0; at < Py_SIZE(items); page_id += pages) {
        if (!append_new(result, 1, Py_BuildValue("On", ITEM_KEY(items, at), page_id))) {
            Py_DECREF(result);
            return NULL;
        }
        Py_ssize_t end = leaf_end(items, at, &pages);
        uint8_t *element = write_little_endian(node, 8, page_id);
        element = write_little_endian(element, 2, LEAF_PAGE);
        element = write_little_endian(element, 2, end - at);
        element = write_little_endian(element, 4, pages - 1);
        uint8_t *data = element + (end - at) * ELEMENT_BYTES;
        for (; at < end; at++) {
            PyObject *key = ITEM_KEY(items, at), *value = ITEM_VALUE(items, at);
            Py_ssize_t distance = data - element;
            element = write_little_endian(element, 4, flags);
            element = write_little_endian(element, 4, distance);
            element = write_little_endian(element, 4, SIZE(key));
            element = write_little_endian(element, 4, SIZE(value));
            memcpy(data, DATA(key), SIZE(key));
            memcpy(data + SIZE(key), DATA(value), SIZE(value));
            data += SIZE(key) + SIZE(value);
        }
        node += pages * PAGE_BYTES;
        memset(data, 0, node - data);
    }
    return result;
}

/* -- putbatch.py ------------------------------------------------------------------------------- */

/* Tags of TxnRequest.success, RequestOp.request_put, and the fields of PutRequest. */
enum { SUCCESS = 0x12, REQUEST_PUT = 0x12, PUT_KEY = 0x0A, PUT_VALUE = 0x12, PUT_LEASE = 0x18 };

typedef struct {
    const uint8_t *at, *end;
} Span;

/* These take the next field from a message if it has the tag, and return whether they did.
 * They accept only the shortest encoding of a number. */
static int take_varint(Span *message, uint8_t tag, uint64_t *number)
{
    const uint8_t *at = message->at;
    *number = 0;
    if (at == message->end || *at++ != tag)
        return 0;
    for (int shift = 0; shift < 64 && at < message->end; shift += 7) {
        *number |= (uint64_t)(*at & 127) << shift;
        if (*at++ < 128) {
            if ((shift && !at[-1]) || (shift == 63 && at[-1] > 1))
                break;
            message->at = at;
            return 1;
        }
    }
    return 0;
}

static int take_bytes(Span *message, uint8_t tag, Span *field)
{
    Span rest = *message;
    uint64_t size;
    *field = (Span){rest.at, rest.at};
    if (!take_varint(&rest, tag, &size) || size > (uint64_t)(rest.end - rest.at))
        return 0;
    *field = (Span){rest.at, rest.at + size};
    message->at = field->end;
    return 1;
}

static int take_put(Span *txn, PyObject *lists)
{
    Span operation, put, key, value;
    uint64_t lease;
    if (!take_bytes(txn, SUCCESS, &operation) || !take_bytes(&operation, REQUEST_PUT, &put))
        return 0;
    take_bytes(&put, PUT_KEY, &key);
    take_bytes(&put, PUT_VALUE, &value);
    take_varint(&put, PUT_LEASE, &lease);
    return key.at < key.end && put.at == put.end && operation.at == operation.end &&
           append_new(lists, 0, PyBytes_FromStringAndSize((char *)key.at, key.end - key.at)) &&
           append_new(lists, 1, PyBytes_FromStringAndSize((char *)value.at, value.end - value.at)) &&
           append_new(lists, 2, PyLong_FromLongLong((int64_t)lease));
}

FUNCTION(plain_puts) /* request */
{
    PyObject *encoded = count == 1 ? PyObject_CallMethod(args[0], "SerializeToString", NULL) : NULL;
    PyObject *lists = is_bytes(encoded, 1) ? Py_BuildValue("([][][])") : NULL;
    if (lists != NULL) {
        Span txn = {DATA(encoded), DATA(encoded) + SIZE(encoded)};
        while (lists != NULL && txn.at < txn.end)
            if (!take_put(&txn, lists))
                Py_CLEAR(lists);
    }
    Py_XDECREF(encoded);
    return lists != NULL ? lists : FALLBACK();
}

/* Tags of RequestOp.request_delete_range. Its key and range_end have those of a put's fields. */
enum { REQUEST_DELETE = 0x1A };

static PyObject *take_write(Span *txn)
{
    Span operation, request, key, second;
    uint64_t lease = 0;
    if (!take_bytes(txn, SUCCESS, &operation))
        return NULL;
    int is_put = take_bytes(&operation, REQUEST_PUT, &request);
    if (!is_put && !take_bytes(&operation, REQUEST_DELETE, &request))
        return NULL;
    take_bytes(&request, PUT_KEY, &key);
    take_bytes(&request, PUT_VALUE, &second);
    if (is_put)
        take_varint(&request, PUT_LEASE, &lease);
    if (key.at == key.end || request.at != request.end || operation.at != operation.end ||
        (!is_put && second.at == second.end))
        return NULL;
    return Py_BuildValue("y#y#N", key.at, key.end - key.at, second.at, second.end - second.at,
                         is_put ? PyLong_FromLongLong((int64_t)lease) : Py_NewRef(Py_None));
}

FUNCTION(plain_writes) /* request */
{
    PyObject *encoded = count == 1 ? PyObject_CallMethod(args[0], "SerializeToString", NULL) : NULL;
    PyObject *writes = is_bytes(encoded, 1) ? PyList_New(0) : NULL;
    if (writes != NULL) {
        Span txn = {DATA(encoded), DATA(encoded) + SIZE(encoded)};
        while (writes != NULL && txn.at < txn.end) {
            PyObject *item = take_write(&txn);
            if (item == NULL || PyList_Append(writes, item) < 0)
                Py_CLEAR(writes);
            Py_XDECREF(item);
        }
    }
    Py_XDECREF(encoded);
    return writes != NULL ? writes : FALLBACK();
}

/* -- compaction.py ----------------------------------------------------------------------------- */

static int add_removable(PyObject *result, PyObject *name, PyObject *record, PyObject *before)
{
    static const uint8_t no_record[NAME_BYTES];
    if (!is_name(name) || !is_bytes(record, RECORD_LINKS))
        return 0;
    const uint8_t flags = DATA(record)[FLAGS], *previous = DATA(record) + NAME;
    if (memcmp(previous, no_record, NAME_BYTES) != 0 && !(flags & PREVIOUS_TOMBSTONE) &&
        !append_new(result, 0, PyBytes_FromStringAndSize((char *)previous, NAME_BYTES)))
        return 0;
    if (!(flags & TOMBSTONE) || !is_less(name, before))
        return 1;
    Py_ssize_t start = RECORD_LINKS + (flags >> LEVELS_SHIFT) * NAME_BYTES;
    Span payload = {DATA(record) + Py_MIN(start, SIZE(record)), DATA(record) + SIZE(record)}, key;
    if (!take_bytes(&payload, KEY, &key) || !append_new(result, 0, Py_NewRef(name)))
        return 0;
    PyObject *found = PyBytes_FromStringAndSize((char *)key.at, key.end - key.at);
    int done = found != NULL && PyDict_SetItem(PyTuple_GET_ITEM(result, 1), found, name) == 0;
    Py_XDECREF(found);
    return done;
}

FUNCTION(removable) /* names, records, before */
{
    if (count != 3 || !PyList_CheckExact(args[0]) || !PyList_CheckExact(args[1]) ||
        Py_SIZE(args[0]) != Py_SIZE(args[1]) || !is_name(args[2]))
        return FALLBACK();
    PyObject *result = Py_BuildValue("([]{})");
    for (Py_ssize_t at = 0; result != NULL && at < Py_SIZE(args[0]); at++) {
        PyObject *name = PyList_GetItem(args[0], at), *record = PyList_GetItem(args[1], at);
        if (!add_removable(result, name, record, args[2]))
            Py_CLEAR(result);
    }
    return result != NULL ? result : FALLBACK();
}

/* -- apply/single_puts.py ---------------------------------------------------------------------- */

/* Tags of the fields of Command, TxnRequest, Compare, RequestOp and RangeRequest. */
enum { COMMAND_PUT = 0x0A, COMMAND_TXN = 0x1A, COMPARE = 0x0A, FAILURE = 0x1A };
enum { COMPARE_RESULT = 0x08, COMPARE_TARGET = 0x10, COMPARE_KEY = 0x1A, COMPARE_VERSION = 0x20 };
enum { REQUEST_RANGE = 0x0A, RANGE_KEY = 0x0A };
enum { TARGET_VALUE = 3, TARGET_MAX = 4, RESULT_MAX = 3 };

static int is_empty(Span span)
{
    return span.at == span.end;
}

static int is_same(Span left, Span right)
{
    return left.end - left.at == right.end - right.at &&
           memcmp(left.at, right.at, left.end - left.at) == 0;
}

/* Replaces a message by the content of its only field. */
static int enter_only(Span *message, uint8_t tag)
{
    Span rest = *message;
    return take_bytes(&rest, tag, message) && is_empty(rest);
}

/* Takes a number if it is there; returns false if it is a zero, which an encoder omits. */
static int take_optional(Span *message, uint8_t tag, uint64_t *number)
{
    return !take_varint(message, tag, number) || *number;
}

static int read_put(Span put, Span *key, Span *value, uint64_t *lease)
{
    return take_bytes(&put, PUT_KEY, key) && !is_empty(*key) &&
           !(take_bytes(&put, PUT_VALUE, value) && is_empty(*value)) &&
           take_optional(&put, PUT_LEASE, lease) && is_empty(put);
}

/* Returns the Condition of a compare of `key`, or NULL. */
static PyObject *read_condition(Span compare, Span key)
{
    Span compared;
    uint64_t result, target, expected;
    if (!take_optional(&compare, COMPARE_RESULT, &result) || result > RESULT_MAX ||
        !take_optional(&compare, COMPARE_TARGET, &target) || target > TARGET_MAX ||
        target == TARGET_VALUE || !take_bytes(&compare, COMPARE_KEY, &compared) ||
        !is_same(compared, key) ||
        !take_varint(&compare, COMPARE_VERSION + 8 * target, &expected) || !is_empty(compare))
        return NULL;
    return Py_BuildValue("iiL", (int)target, (int)result, (long long)expected);
}

static int is_get(Span rest, Span key)
{
    return enter_only(&rest, FAILURE) && enter_only(&rest, REQUEST_RANGE) &&
           enter_only(&rest, RANGE_KEY) && is_same(rest, key);
}

FUNCTION(single_put) /* data: from a client, and not decoded before */
{
    if (count != 1 || !is_bytes(args[0], 1))
        return FALLBACK();
    Span request = {DATA(args[0]), DATA(args[0]) + SIZE(args[0])}, compare, put, key, value;
    uint8_t tag = *request.at;
    uint64_t lease;
    PyObject *condition = NULL;
    if ((tag != COMMAND_PUT && tag != COMMAND_TXN) || !enter_only(&request, tag))
        Py_RETURN_NONE;
    if (tag == COMMAND_PUT) {
        if (read_put(request, &key, &value, &lease))
            condition = Py_NewRef(Py_None);
    } else if (take_bytes(&request, COMPARE, &compare) && take_bytes(&request, SUCCESS, &put) &&
               enter_only(&put, REQUEST_PUT) && read_put(put, &key, &value, &lease) &&
               (is_empty(request) || is_get(request, key))) {
        condition = read_condition(compare, key);
    }
    if (condition == NULL)
        return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
    return Py_BuildValue("y#y#LN", key.at, key.end - key.at, value.at, value.end - value.at,
                         (long long)lease, condition);
}

/* -- module ------------------------------------------------------------------------------------ */

#define ENTRY(name) {#name, (PyCFunction)(void (*)(void))name, METH_FASTCALL, NULL}

static PyMethodDef functions[] = {
    ENTRY(verify_checksum), ENTRY(decode_live_payload), ENTRY(encode_change),
    ENTRY(live_names),      ENTRY(read_rows),           ENTRY(read_pairs),
    ENTRY(plain_puts),      ENTRY(key_pairs),           ENTRY(etcd_items),
    ENTRY(pack_leaves),     ENTRY(plain_writes),        ENTRY(single_put),
    ENTRY(removable),
};

static PyObject *bind_function(PyObject *Py_UNUSED(module), PyObject *args)
{
    const char *name;
    PyObject *fallback;
    if (!PyArg_ParseTuple(args, "sO", &name, &fallback))
        return NULL;
    for (size_t at = 0; at < Py_ARRAY_LENGTH(functions); at++)
        if (strcmp(functions[at].ml_name, name) == 0)
            return PyCFunction_New(&functions[at], fallback);
    return Py_NewRef(fallback);
}

static PyMethodDef methods[] = {
    {"bind", bind_function, METH_VARARGS, "Return the C function of a name, with its fallback."},
    {NULL, NULL, 0, NULL},
};

static PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, .m_name = "kvstore.mvcc._speedups", .m_size = -1, .m_methods = methods,
};

PyMODINIT_FUNC PyInit__speedups(void)
{
    PyObject *library = PyImport_ImportModule("consensus.runtime.checksums");
    crc32c = library == NULL ? NULL : PyObject_GetAttrString(library, "crc32c");
    Py_XDECREF(library);
    return crc32c == NULL ? NULL : PyModule_Create(&definition);
}
