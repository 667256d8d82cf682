package disk

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"io"
	"slices"

	"go.etcd.io/bbolt"
)

// BoltFile reads a bbolt file without bbolt, and checks every page that it reads.
// This happens before bbolt opens the file, because bbolt trusts its pages:
//
//   - If one of the two meta pages is damaged, bbolt uses the other one. That undoes
//     the last transaction, for example a vote. A meta page fits into one sector, so
//     a power loss cannot damage it.
//   - bbolt reads some pages on a goroutine of its own, where a panic crashes the process.
//   - bbolt does not notice when a page has lost elements.
type BoltFile struct {
	r        io.ReaderAt
	pageSize int64
	tx       uint64   // the last transaction
	pages    uint64   // number of pages that have ever been used
	seen     []uint64 // bitmap of the pages that were read
	bufs     [][]byte // one page for each level of the tree, reused
	leaves   int      // depth of all leaf pages of a tree; -1: not known yet
	buckets  []bucket
}

type bucket struct {
	name     string
	root     uint64 // 0: the bucket's only page is inline
	sequence uint64
	inline   []byte
}

// The format of bbolt files. Numbers are in the machine's byte order.
//
// A page has a header (id 8 bytes, flags 2, count 2, overflow 4), count elements of
// 16 bytes, and then the keys and values of the elements, in order and without gaps.
//
//	element of a branch page: offset 4, key length 4, page id of the child 8
//	element of a leaf page:   flags 4, offset 4, key length 4, value length 4
//
// Offsets count from the element. The value of a bucket is its root page 8, sequence 8,
// and an inline page if the root page is 0.
const (
	headerLen  = 16
	elementLen = 16
	bucketLen  = 16

	branchPage = 1 // page flags
	leafPage   = 2

	bucketElement = 1 // element flags

	// A meta page has a header, magic 4, version 4, page size 4, flags 4, root page 8,
	// sequence 8, free list 8, number of pages 8, transaction 8, and an FNV-64a of these.
	metaLen = 64
)

var order = binary.NativeEndian

// ReadBolt checks the meta pages and the list of buckets of a file.
func ReadBolt(r io.ReaderAt, size int64) (*BoltFile, error) {
	f := &BoltFile{r: r}
	root, err := f.readMeta(size)
	if err != nil {
		return nil, err
	}
	// The pages are not in the order of the keys. Reading the file from front to back brings
	// it into the page cache. Most disks are much faster that way.
	if _, err := io.Copy(io.Discard, io.NewSectionReader(r, 0, int64(f.pages)*f.pageSize)); err != nil {
		return nil, err
	}
	return f, f.readBuckets(root)
}

// ReadBoltTx is ReadBolt for a file that bbolt has opened, as a read transaction sees it. bbolt does not
// change these pages until the transaction ends.
func ReadBoltTx(r io.ReaderAt, tx *bbolt.Tx) (*BoltFile, error) {
	pageSize := int64(tx.DB().Info().PageSize)
	f := &BoltFile{r: r, pageSize: pageSize, tx: uint64(tx.ID()), pages: uint64(tx.Size() / pageSize)}
	return f, f.readBuckets(uint64(tx.Cursor().Bucket().Root()))
}

func (f *BoltFile) readBuckets(root uint64) error {
	f.seen = make([]uint64, f.pages/64+1)
	return f.walk(root, nil, func(flags uint32, key, value []byte) error {
		if flags != bucketElement || len(value) < bucketLen {
			return damaged("%q is not a bucket", key)
		}
		f.buckets = append(f.buckets, bucket{string(key), order.Uint64(value), order.Uint64(value[8:]), bytes.Clone(value[bucketLen:])})
		return nil
	})
}

// readMeta checks both meta pages and returns the root page of the newer one.
func (f *BoltFile) readMeta(size int64) (root uint64, err error) {
	for i := range int64(2) {
		at := i * f.pageSize
		var page [headerLen + metaLen]byte
		if at+int64(len(page)) > size {
			return 0, damaged("the file ends before meta page %d", i)
		}
		if _, err := f.r.ReadAt(page[:], at); err != nil {
			return 0, fmt.Errorf("reading meta page %d: %w", i, err)
		}
		meta := page[headerLen:]
		sum := fnv.New64a()
		sum.Write(meta[:metaLen-8])
		if order.Uint64(meta[metaLen-8:]) != sum.Sum64() {
			return 0, damaged("meta page %d does not match its checksum", i)
		}
		f.pageSize = int64(order.Uint32(meta[8:]))
		if tx := order.Uint64(meta[48:]); tx >= f.tx {
			f.tx, root, f.pages = tx, order.Uint64(meta[16:]), order.Uint64(meta[40:])
		}
	}
	if int64(f.pages)*f.pageSize > size {
		return 0, damaged("the file has %d bytes, but %d pages of %d bytes were written", size, f.pages, f.pageSize)
	}
	return root, nil
}

// Tx returns the number of the last transaction.
func (f *BoltFile) Tx() uint64 { return f.tx }

// CheckBuckets returns an error unless the file has exactly these buckets, in order.
func (f *BoltFile) CheckBuckets(names ...string) error {
	var found []string
	for _, b := range f.buckets {
		found = append(found, b.name)
	}
	if !slices.Equal(found, names) {
		return damaged("the file has buckets %q, it should have %q", found, names)
	}
	return nil
}

func (f *BoltFile) find(name string) (bucket, error) {
	i := slices.IndexFunc(f.buckets, func(b bucket) bool { return b.name == name })
	if i < 0 {
		return bucket{}, damaged("the file has no bucket %s", name)
	}
	return f.buckets[i], nil
}

// Sequence returns a bucket's sequence number. It is stored in the list of buckets, so it survives
// damage to the bucket's own pages.
func (f *BoltFile) Sequence(name string) uint64 {
	b, _ := f.find(name)
	return b.sequence
}

// Inline reports whether the bucket is stored inside the list of buckets, without pages of its own.
func (f *BoltFile) Inline(name string) bool {
	b, err := f.find(name)
	return err == nil && b.root == 0
}

// Walk calls fn with all keys and values of a bucket, in order, and checks the
// bucket's pages. The slices are valid until fn returns. Each bucket can be walked once.
func (f *BoltFile) Walk(name string, fn func(key, value []byte) error) error {
	b, err := f.find(name)
	if err != nil {
		return err
	}
	return f.walk(b.root, b.inline, func(flags uint32, key, value []byte) error {
		if flags != 0 {
			return damaged("bucket %s: key %x is not a value", name, key)
		}
		return fn(key, value)
	})
}

// visitor is called with the elements of leaf pages.
type visitor func(flags uint32, key, value []byte) error

// walk walks the tree of a root page, or an inline page if that is 0.
func (f *BoltFile) walk(root uint64, inline []byte, visit visitor) error {
	f.leaves = -1
	if root == 0 {
		return f.page(0, inline, 0, nil, nil, visit)
	}
	return f.tree(root, 0, nil, nil, visit)
}

// tree walks the tree below a page. Its keys must be from low up to, but not
// including, high. Otherwise a search would not find them. nil means no bound.
func (f *BoltFile) tree(id uint64, depth int, low, high []byte, visit visitor) error {
	page, err := f.read(id, depth)
	if err != nil {
		return err
	}
	return f.page(id, page, depth, low, high, visit)
}

// page checks one page and walks what is below it.
func (f *BoltFile) page(id uint64, page []byte, depth int, low, high []byte, visit visitor) error {
	if len(page) < headerLen {
		return damaged("an inline page has %d bytes", len(page))
	}
	flags, count := order.Uint16(page[8:]), int(order.Uint16(page[10:]))
	end := headerLen + count*elementLen                       // of the part of the page that was checked
	empty := count == 0 && (flags == branchPage || depth > 0) // only an empty bucket has an empty page
	if flags != leafPage && flags != branchPage || empty || end > len(page) {
		return damaged("page %d has flags %#x and %d elements", id, flags, count)
	}
	if flags == leafPage && f.leaves < 0 {
		f.leaves = depth
	}
	if flags == leafPage && f.leaves != depth {
		return damaged("page %d is on level %d of the tree, other leaf pages are on level %d", id, depth, f.leaves)
	}
	var last []byte
	var child uint64
	for i := range count {
		at := headerLen + i*elementLen
		var kind, offset, keyLen, valueLen uint32
		e := page[at:]
		if flags == leafPage {
			kind, offset, keyLen, valueLen = order.Uint32(e), order.Uint32(e[4:]), order.Uint32(e[8:]), order.Uint32(e[12:])
		} else {
			offset, keyLen = order.Uint32(e), order.Uint32(e[4:])
		}
		next := uint64(end) + uint64(keyLen) + uint64(valueLen)
		if at+int(offset) != end || next > uint64(len(page)) {
			return damaged("page %d: element %d is misplaced", id, i)
		}
		key, value := page[end:end+int(keyLen)], page[end+int(keyLen):next]
		if i > 0 && bytes.Compare(key, last) <= 0 || bytes.Compare(key, low) < 0 {
			return damaged("page %d: the key of element %d is out of order", id, i)
		}
		if flags == leafPage {
			if err := visit(kind, key, value); err != nil {
				return err
			}
		} else {
			if i > 0 {
				if err := f.tree(child, depth+1, last, key, visit); err != nil {
					return err
				}
			}
			child = order.Uint64(page[at+8:])
		}
		last, end = key, int(next)
	}
	if high != nil && bytes.Compare(last, high) >= 0 {
		return damaged("page %d: the last key is out of order", id)
	}
	if flags == branchPage {
		return f.tree(child, depth+1, last, high, visit)
	}
	return nil
}

// read returns a page with its overflow pages. They are valid until the next page of
// that depth is read.
func (f *BoltFile) read(id uint64, depth int) ([]byte, error) {
	if id < 2 || id >= f.pages {
		return nil, damaged("a page refers to page %d of %d", id, f.pages)
	}
	if depth == len(f.bufs) {
		f.bufs = append(f.bufs, make([]byte, f.pageSize))
	}
	page := f.bufs[depth][:f.pageSize]
	if _, err := f.r.ReadAt(page, int64(id)*f.pageSize); err != nil {
		return nil, fmt.Errorf("reading page %d: %w", id, err)
	}
	overflow := uint64(order.Uint32(page[12:]))
	if order.Uint64(page) != id || id+overflow >= f.pages {
		return nil, damaged("page %d has the header of page %d, with %d overflow pages", id, order.Uint64(page), overflow)
	}
	for i := id; i <= id+overflow; i++ {
		if f.seen[i/64]&(1<<(i%64)) != 0 {
			return nil, damaged("page %d is used twice", i)
		}
		f.seen[i/64] |= 1 << (i % 64)
	}
	if overflow == 0 {
		return page, nil
	}
	size := int64(overflow+1) * f.pageSize
	page = slices.Grow(page[:0], int(size))[:size]
	f.bufs[depth] = page
	if _, err := f.r.ReadAt(page, int64(id)*f.pageSize); err != nil {
		return nil, fmt.Errorf("reading page %d: %w", id, err)
	}
	return page, nil
}
