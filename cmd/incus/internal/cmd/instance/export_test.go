package instance

var StateCondition = stateCondition

var WaitFor = waitFor
