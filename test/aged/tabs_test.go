package aged

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/parley-chat/parley/test/internal/harness"
)

var (
	tabsFlag   = flag.Int("tabs", 2000, "the number of simulated tabs of the web client")
	deathsFlag = flag.Int("deaths", 12, "how often the leader is killed while it serves all tabs")
)

// tabFigures is what measureTabs finds out about one binary. Processor times are sums over the three nodes.
type tabFigures struct {
	listInLarge, listInSmall time.Duration // ListUrgent for a member of a room of 1,000, and of 2
	lastMessage, lastAlarm   time.Duration // until the last tab shows them

	memoryPerTab   int           // bytes
	cpuPerIdleTab  time.Duration // in each second
	cpuPerDelivery time.Duration
	cpuPerEdit     time.Duration // for each tab, with the calls that follow
	cpuPerAlarm    time.Duration // likewise
	cpuPerMessage  time.Duration // until it is acknowledged, without deliveries

	unstableRuns            int             // deaths of the leader that took more than one term
	firstWrites, lastServed []time.Duration // after each death
}

// measureTabs measures what grows with the number of open tabs, and the figures for docs/capacity.md.
func measureTabs(t *testing.T) {
	if *tabsFlag < 1 || *deathsFlag < 1 {
		t.Fatalf("-tabs is %d and -deaths is %d: both must be at least 1", *tabsFlag, *deathsFlag)
	}
	old, current := withBoth(t, func(t *testing.T, binary string) (f tabFigures) {
		o := startOffice(t, binary)
		f.measureListing(o)
		f.measureDeliveries(o)
		for range *deathsFlag {
			f.measureDeath(o)
		}
		f.measureSending(o)
		return f
	})
	reportTabTargets(old, current)
	reportCapacity(old, current)
}

func (f *tabFigures) measureListing(o *office) {
	const open, calls = 10, 300
	prepare := func(room string, size int) (timeCall func() time.Duration) {
		readers := o.register(room[1:]+"-reader", 1)
		owner := o.createRoom(room, size, readers)
		for i := range open {
			o.sendUrgent(owner, room, chatLine("urgent", i))
		}
		leader, _ := o.leader()
		reader := o.connectAs(readers[0], leader)
		return func() time.Duration {
			var list urgentList
			began := time.Now()
			o.mustCall(reader, "ListUrgent", object{"user": reader.user}, &list)
			if len(list.all()) != open {
				o.t.Fatalf("%d urgent messages wait in %s, want %d", len(list.all()), room, open)
			}
			return time.Since(began)
		}
	}
	timeLarge, timeSmall := prepare("#large", 1000), prepare("#small", 2)
	var large, small []time.Duration
	for range calls {
		large, small = append(large, timeLarge()), append(small, timeSmall())
	}
	f.listInLarge, f.listInSmall = median(large), median(small)
}

// chatLine returns a distinct text of 100 bytes.
func chatLine(kind string, number int) string {
	return fmt.Sprintf("%-8s %06d The deployment is done, and the error rate has been back to normal for five minutes.", kind, number)
}

// measureDeliveries spreads the tabs over all nodes, and sends them ordinary messages, edits and urgent messages.
func (f *tabFigures) measureDeliveries(o *office) {
	const messages, edits = 51, 2
	alarms := 5
	if o.isBaseline {
		alarms = 1 // each open one makes the next slower, until the retries of the tabs overload the nodes for minutes
	}
	memory, idle := o.liveMemory(), o.idleLoad()
	tabs := o.openTabs(o.cluster.Nodes()...)
	defer tabs.close()
	idleWithTabs := o.idleLoad()
	f.cpuPerIdleTab = time.Duration((idleWithTabs - idle) * float64(time.Second) / float64(*tabsFlag))
	f.memoryPerTab = (o.liveMemory() - memory) / *tabsFlag

	// series returns the median of the times of some steps, and the processor time for each step and tab.
	series := func(kind string, steps int, step func(text string) time.Duration) (took, cpu time.Duration) {
		o.t.Logf("sending to %d tabs: %d × %s", *tabsFlag, steps, kind)
		var times []time.Duration
		began, before := time.Now(), processorTime(o.t, o.cluster)
		for i := range steps {
			times = append(times, step(chatLine(kind, i)))
		}
		tabs.settle()
		cpu = processorTime(o.t, o.cluster) - before - time.Duration(idleWithTabs*float64(time.Since(began)))
		return median(times), cpu / time.Duration(steps**tabsFlag)
	}
	var last string
	f.lastMessage, f.cpuPerDelivery = series("ordinary", messages, func(text string) time.Duration {
		return tabs.timeUntilShown(text, func() { last = o.send(o.owner, object{"to": bigRoom, "body": text}) })
	})
	_, f.cpuPerEdit = series("edit", edits, func(text string) time.Duration {
		defer tabs.settle()
		edit := object{"to": bigRoom, "body": text, "kind": "edit", "attributes": object{"re": last}}
		return tabs.timeUntilShown(text, func() { o.send(o.owner, edit) })
	})
	f.lastAlarm, f.cpuPerAlarm = series("urgent", alarms, func(text string) time.Duration {
		defer tabs.settle()
		return tabs.timeUntilShown(alarmPrefix+text, func() { o.sendUrgent(o.owner, bigRoom, text) })
	})
}

// idleLoad returns how many processors the nodes use while nobody writes.
func (o *office) idleLoad() float64 {
	const period = 4 * time.Second // each tab gets one keep-alive
	before := processorTime(o.t, o.cluster)
	time.Sleep(period) // being idle is what is measured
	return (processorTime(o.t, o.cluster) - before).Seconds() / period.Seconds()
}

// measureDeath opens all tabs at the leader, kills it, and sends a message through another node.
func (f *tabFigures) measureDeath(o *office) {
	leader, _ := o.leader()
	tabs := o.openTabs(leader)
	now, term := o.leader()
	for attempts := 1; now != leader; attempts++ {
		if attempts == 5 {
			o.t.Fatal("the leader keeps changing while the tabs open: run the benchmark on a quiet machine")
		}
		tabs.close()
		leader, tabs = now, o.openTabs(now)
		now, term = o.leader()
	}
	sender := o.connectAs(o.owner.account, harness.OtherNodes(o.cluster, leader)[0])
	sender.checkCluster() // opens the connection

	run := len(f.lastServed) + 1
	text := chatLine("failover", run)
	served := tabs.timeUntilShown(text, func() {
		began := time.Now()
		leader.Kill()
		o.send(sender, object{"to": bigRoom, "body": text})
		f.firstWrites = append(f.firstWrites, time.Since(began))
	})
	f.lastServed = append(f.lastServed, served)
	time.Sleep(hedgeAfter) // the tabs are still opening their second connections, which can cause an election too
	_, newTerm := o.leader()
	if newTerm > term+1 {
		f.unstableRuns++
	}
	o.t.Logf("death %d of %d: the last tab was served after %s; new terms: %d", run, *deathsFlag, roughly(served), newTerm-term)
	tabs.close()
	if err := leader.Start(); err != nil {
		o.t.Fatal(err)
	}
	harness.WaitReady(o.t, o.cluster)
}

// measureSending lets clients at all nodes write to a room that nobody watches, each one message at a time.
func (f *tabFigures) measureSending(o *office) {
	const senders, messages = 63, 200
	nodes, before := o.cluster.Nodes(), processorTime(o.t, o.cluster)
	o.inParallel(senders, senders, func(i int) (err error) {
		sender := o.connectAs(o.owner.account, nodes[i%len(nodes)])
		for n := 0; n < messages && err == nil; n++ {
			err = sender.call("Send", object{"to": bigRoom, "body": chatLine("load", n)}, nil)
		}
		return err
	})
	f.cpuPerMessage = (processorTime(o.t, o.cluster) - before) / (senders * messages)
}

func reportTabTargets(old, current tabFigures) {
	reportRatios("listing 10 open urgent messages in a room of 1,000 ÷ in a room of 2", 1.5,
		timeRatio{old.listInLarge, old.listInSmall}, timeRatio{current.listInLarge, current.listInSmall})
	reportRatios(fmt.Sprintf("until the last of %d tabs shows an urgent message ÷ an ordinary message", *tabsFlag), 15,
		timeRatio{old.lastAlarm, old.lastMessage}, timeRatio{current.lastAlarm, current.lastMessage})
	ofRuns := func(n int) string { return fmt.Sprintf("%d of %d", n, *deathsFlag) }
	allowed := *deathsFlag / 4
	report(row{
		what: fmt.Sprintf("the leader dies with %d tabs: runs with further elections", *tabsFlag),
		old:  ofRuns(old.unstableRuns), current: ofRuns(current.unstableRuns),
		target: "≤ " + ofRuns(allowed), met: current.unstableRuns <= allowed,
	})
	before := median(old.lastServed)
	reportRatios("the same: until the last tab is served ÷ the old binary, median", 0.8,
		timeRatio{before, before}, timeRatio{median(current.lastServed), before})
}

func reportCapacity(old, current tabFigures) {
	reportTimes := func(what string, old, current time.Duration) {
		report(row{what: what, old: roughly(old), current: roughly(current)})
	}
	reportTimes("the same: until a message is acknowledged, median", median(old.firstWrites), median(current.firstWrites))
	reportTimes("until the last tab shows an ordinary message, median", old.lastMessage, current.lastMessage)
	kilobytes := func(bytes int) string { return fmt.Sprintf("%d kB", bytes/1000) }
	report(row{what: "live heap and stacks for a tab", old: kilobytes(old.memoryPerTab), current: kilobytes(current.memoryPerTab)})
	reportTimes("processor time for an idle tab, each second", old.cpuPerIdleTab, current.cpuPerIdleTab)
	reportTimes("processor time to deliver a message to a tab", old.cpuPerDelivery, current.cpuPerDelivery)
	reportTimes("the same for a single edit, with the calls that follow", old.cpuPerEdit, current.cpuPerEdit)
	reportTimes("the same for an urgent message", old.cpuPerAlarm, current.cpuPerAlarm)
	reportTimes("processor time of all nodes to acknowledge a message over HTTPS", old.cpuPerMessage, current.cpuPerMessage)
}

// timeRatio is a measured time, and the one with which it is compared.
type timeRatio struct{ measured, reference time.Duration }

func (r timeRatio) value() float64 { return r.measured.Seconds() / r.reference.Seconds() }

func (r timeRatio) String() string { return fmt.Sprintf("%.2f (%s)", r.value(), roughly(r.measured)) }

func reportRatios(what string, limit float64, old, current timeRatio) {
	report(row{what: what, old: old.String(), current: current.String(), target: fmt.Sprint("≤ ", limit), met: current.value() <= limit})
}

// roughly formats a time with at most three significant digits.
func roughly(d time.Duration) string {
	switch {
	case d >= time.Second:
		return fmt.Sprintf("%.3g s", d.Seconds())
	case d >= time.Millisecond:
		return fmt.Sprintf("%.3g ms", d.Seconds()*1e3)
	}
	return fmt.Sprintf("%d µs", d.Microseconds())
}
