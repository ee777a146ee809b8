package instance

var ParseCondition = parseCondition

var WaitFor = waitFor
