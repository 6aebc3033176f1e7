package wait

import "sync"

// Mutex is for a lock that is held across a call or a pause. Unlike a [sync.Mutex], it lets the fake time of
// testing/synctest advance while a goroutine waits for it. The zero Mutex is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

func (m *Mutex) token() chan struct{} {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	return m.held
}

// Lock waits until it has locked m.
func (m *Mutex) Lock() { m.token() <- struct{}{} }

// TryLock locks m if it is unlocked, and reports whether it did.
func (m *Mutex) TryLock() bool {
	select {
	case m.token() <- struct{}{}:
		return true
	default:
		return false
	}
}

// Unlock unlocks m, which must be locked.
func (m *Mutex) Unlock() { <-m.token() }
