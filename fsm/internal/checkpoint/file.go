package checkpoint

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/internal/disk"
)

// mapBytes is the address space reserved for bbolt's memory map, which costs no memory. If the
// file outgrows it, bbolt must remap and waits for all readers, including a snapshot that is being
// sent. That would stall checkpoints, and eventually all writes.
const mapBytes = 128 << 30

// minMapBytes is the smallest map that is tried where address space is short.
const minMapBytes = 512 << 20

// Open opens a checkpoint file that [Walk] has verified, or creates one without buckets.
func Open(path string) (*bbolt.DB, error) {
	db, err := openMapped(path, mapBytes)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	disk.ReleasePages(db) // rebuilding the freelist has paged in the whole file
	return db, nil
}

// openMapped opens a bbolt file with a map of size bytes, or a smaller one if the process lacks the
// address space: under 'ulimit -v', in an emulator, or with the 39-bit addresses of some arm64 kernels.
func openMapped(path string, size int) (db *bbolt.DB, err error) {
	err = disk.CatchPanic(func() (err error) {
		db, err = bbolt.Open(path, 0o600, &bbolt.Options{
			Timeout:         time.Second, // how long to wait for the file lock if another process holds it
			NoFreelistSync:  true,        // cheaper commits; bbolt rebuilds the list when it opens the file
			FreelistType:    bbolt.FreelistMapType,
			InitialMmapSize: size,
			NoStatistics:    true,
		})
		return err
	})
	if errors.Is(err, syscall.ENOMEM) && size > minMapBytes {
		return openMapped(path, size/4)
	}
	return db, err
}

// CreateBuckets creates the buckets of a new file.
func CreateBuckets(tx *bbolt.Tx) error {
	for _, b := range Buckets {
		if _, err := tx.CreateBucket(b.name); err != nil {
			return err
		}
	}
	return nil
}

// Visitor is called with each record of a checkpoint or a backup, after its checksum has been verified.
// It must not modify or retain the bytes. An error ends the walk.
type Visitor func(b *Bucket, key, payload []byte) error

// Walk calls visit with every record of a file that is not open for writing. It also verifies bbolt's
// page structure and the stamp, so the records can be trusted only if it returns nil.
func Walk(f io.ReaderAt, size int64, visit Visitor) error {
	file, err := disk.ReadBolt(f, size)
	if err != nil {
		return err
	}
	return walkFile(file, visit)
}

// WalkTx calls visit with every record of the checkpoint as of a transaction. It reads the file
// at path directly, because the kernel does no readahead for bbolt's memory map.
func WalkTx(path string, tx *bbolt.Tx, visit Visitor) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	file, err := disk.ReadBoltTx(f, tx)
	if err != nil {
		return err
	}
	return walkFile(file, visit)
}

func walkFile(file *disk.BoltFile, visit Visitor) error {
	var names []string
	for _, b := range Buckets {
		names = append(names, b.String())
	}
	slices.Sort(names)
	var sum uint32 // of the checksums of all records
	for _, b := range Buckets {
		err := file.Walk(b.String(), func(key, value []byte) error {
			payload, err := b.Open(key, value)
			if err != nil {
				return err
			}
			sum += storedChecksum(value)
			return visit(b, key, payload)
		})
		// Another format version may have other buckets, so visit must see the version before this check.
		if err == nil && b == Meta {
			err = file.CheckBuckets(names...)
		}
		if err != nil {
			return err
		}
	}
	if file.Sequence(Meta.String()) != stamp(file.Tx(), sum) {
		return fmt.Errorf("%w: some pages are older versions", disk.ErrDamaged)
	}
	return nil
}
