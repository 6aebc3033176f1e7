package main

import "relevo.dev/relevo/agent"

// included is nil, since the demo shows the core alone. test/golden replaces this file.
var included func(*agent.Core)
