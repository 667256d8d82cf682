package classic

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

func TestPassiveReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := passiveReaders{after: time.Hour, all: make(map[parley.Incarnation]passiveReader)}
		// connect takes messages for a new connection, and returns the last one that counts as read.
		connect := func(from, to parley.MessageID) (read parley.MessageID) {
			for id := from; id <= to; id++ {
				read = max(read, l.taken(1, id))
			}
			return read
		}
		for range 59 {
			if read := connect(1, 200); read != 0 {
				t.Fatalf("message %d counts as read too early", read)
			}
			time.Sleep(time.Minute)
		}
		time.Sleep(2 * time.Hour)
		connect(1, 200)
		time.Sleep(time.Hour)
		if read := connect(1, 201); read != 200 {
			t.Errorf("after hours, the messages up to %d count as read", read)
		}
		if read := connect(202, 202+2*maxUnproven); read < 202 || read > 202+maxUnproven+1 {
			t.Errorf("after %d newer messages, those up to %d count as read", 2*maxUnproven, read)
		}
		for user := range parley.Incarnation(maxPassiveReaders + 10) {
			l.taken(user, 1)
		}
		if len(l.all) > maxPassiveReaders {
			t.Errorf("%d users are remembered", len(l.all))
		}
	})
}
