package monitor

var EventPrinter = eventPrinter
