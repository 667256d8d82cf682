package fair

import "testing"

func TestBatchIsSharedOnlyByThoseWhoJoinedBeforeItsRun(t *testing.T) {
	var all Batches[string, string]
	want := func(b *Batch[string], own, result string) {
		t.Helper()
		if got := b.Do(func() string { return own }); got != result {
			t.Errorf("%s got the result of %s, want that of %s", own, got, result)
		}
	}
	first, second, other := all.Join("a"), all.Join("a"), all.Join("b")
	var late *Batch[string]
	first.Do(func() string {
		late = all.Join("a")
		return "first"
	})
	want(second, "second", "first")
	want(other, "other", "other")
	want(all.Join("a"), "last", "last")
	want(late, "late", "last")

	all.Join("canceled").Close()
	if len(all.open) > 0 {
		t.Errorf("batches are left open: %v", all.open)
	}
}
