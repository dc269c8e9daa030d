// spin:sqlite in the canonical ABI. Every call blocks all goroutines.

package sqlite

import (
	"bytes"
	"database/sql/driver"
	"errors"
	"fmt"
	"math"
	"unsafe"
)

//go:wasmimport spin:sqlite/sqlite@3.1.0 [static]connection.open
func hostOpen(label string, result unsafe.Pointer)

//go:wasmimport spin:sqlite/sqlite@3.1.0 [method]connection.execute
func hostExecute(self uint32, text string, values unsafe.Pointer, count uint32, result unsafe.Pointer)

//go:wasmimport spin:sqlite/sqlite@3.1.0 [method]connection.last-insert-rowid
func hostLastInsertID(self uint32) int64

//go:wasmimport spin:sqlite/sqlite@3.1.0 [method]connection.changes
func hostChanges(self uint32) int64

//go:wasmimport spin:sqlite/sqlite@3.1.0 [resource-drop]connection
func hostClose(self uint32)

//go:linkname withHostResult runtime.withHostResult
func withHostResult(call, read func())

type list struct{ address, length uint32 }

func items[T any](l list) []T {
	return unsafe.Slice((*T)(unsafe.Pointer(uintptr(l.address))), l.length)
}

type hostValue struct {
	kind    uint8
	payload uint64
}

const integerKind, realKind, textKind, blobKind, nullKind = 0, 1, 2, 3, 4

// The result has a plain address, so the collector must not run before the host call.
func lower(value driver.Value) hostValue {
	pack := func(data *byte, length int) uint64 { return uint64(uintptr(unsafe.Pointer(data))) | uint64(length)<<32 }
	switch value := value.(type) {
	case int64:
		return hostValue{integerKind, uint64(value)}
	case float64:
		return hostValue{realKind, math.Float64bits(value)}
	case string:
		return hostValue{textKind, pack(unsafe.StringData(value), len(value))}
	case []byte:
		return hostValue{blobKind, pack(unsafe.SliceData(value), len(value))}
	}
	return hostValue{kind: nullKind}
}

func (v hostValue) lift() driver.Value {
	data := list{uint32(v.payload), uint32(v.payload >> 32)}
	switch v.kind {
	case integerKind:
		return int64(v.payload)
	case realKind:
		return math.Float64frombits(v.payload)
	case textKind:
		return string(items[byte](data))
	case blobKind:
		return bytes.Clone(items[byte](data))
	}
	return nil
}

type hostResult [5]uint32

func (r *hostResult) err() error {
	if uint8(r[0]) == 0 {
		return nil
	}
	messages := []string{"no such database", "no such database, or the pod may not use it", "the connection is closed", "database or disk is full"}
	if kind := int(uint8(r[1])); kind < len(messages) {
		return errors.New(messages[kind])
	}
	return errors.New(string(items[byte](list{r[2], r[3]})))
}

func openSession(label string) (handle uint32, err error) {
	var r hostResult
	withHostResult(func() { hostOpen(label, unsafe.Pointer(&r)) }, func() { err = r.err() })
	if err != nil {
		return 0, fmt.Errorf("cannot open the database %q: %w", label, err)
	}
	return r[1], nil
}

func execute(handle uint32, text string, values []driver.Value) (_ *result, err error) {
	var r hostResult
	lowered, found := make([]hostValue, len(values)), new(result)
	withHostResult(func() {
		for i, value := range values {
			lowered[i] = lower(value)
		}
		hostExecute(handle, text, unsafe.Pointer(unsafe.SliceData(lowered)), uint32(len(lowered)), unsafe.Pointer(&r))
		found.lastInsertID, found.changes = hostLastInsertID(handle), hostChanges(handle)
	}, func() {
		if err = r.err(); err != nil {
			return
		}
		for _, name := range items[list](list{r[1], r[2]}) {
			found.columns = append(found.columns, string(items[byte](name)))
		}
		for _, row := range items[list](list{r[3], r[4]}) {
			for _, value := range items[hostValue](row) {
				found.values = append(found.values, value.lift())
			}
		}
	})
	return found, err
}
