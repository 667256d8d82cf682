package fair

import "context"

// Job is a piece of work for a client, such as a query. It holds scarce resources while it runs, and
// gives them up while it only waits for other nodes; see [Suspend].
//
// Only one goroutine may use a Job at a time.
type Job struct {
	// Acquire waits for what the job needs in order to run, and returns the function that releases it.
	Acquire func(context.Context) (release func(), err error)
	// Suspended limits the jobs that have given up their resources, because each of them still has a
	// goroutine and a request. It should be a budget, with a quota for each address. nil: no limit.
	Suspended *Semaphore
	// Who is the address of the client.
	Who string
	// Bytes is the size of the request. A large one takes several [Slots] of Suspended.
	Bytes int

	release func() // nil while the job holds nothing
}

// Begin waits until the job may run. After a success, the caller must call End.
func (j *Job) Begin(ctx context.Context) (err error) {
	j.release, err = j.Acquire(ctx)
	return err
}

// End releases whatever the job holds.
func (j *Job) End() {
	if j.release != nil {
		j.release()
		j.release = nil
	}
}

type jobKey struct{}

// WithJob returns a context through which [Suspend] finds a job that has begun.
func WithJob(ctx context.Context, j *Job) context.Context { return context.WithValue(ctx, jobKey{}, j) }

// Suspend calls wait, which must do little but wait. Meanwhile, the job of ctx leaves its resources
// to others. It keeps them if too many jobs are suspended already, so that new ones are held back.
// Without a job, Suspend only calls wait.
//
// The error is that of wait or, if the job cannot resume, that of its Acquire. After an error, the
// job may hold nothing, and must do no more work.
func Suspend(ctx context.Context, wait func() error) error {
	j, ok := ctx.Value(jobKey{}).(*Job)
	if !ok || j.release == nil || !j.Suspended.TryAcquire(j.Who, Slots(j.Bytes)) {
		return wait()
	}
	defer j.Suspended.Release(j.Who, Slots(j.Bytes))
	j.End()
	if err := wait(); err != nil {
		return err
	}
	return j.Begin(ctx)
}
