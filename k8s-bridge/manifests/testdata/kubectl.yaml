# Values, and what kubectl makes of them.
apiVersion: example.com/v1
kind: Values
metadata: {name: values}
cases:
  - yaml: [0440, 0o440, 0O17, 0x1F, 0X1f, -0x10, 0b11, -0b11, 1_000, 1_, +1, -0, 08, 0_8]
    json: '[288, 288, 15, 31, 31, -16, 3, -3, 1000, 1, 1, 0, 8, 8]'
  - yaml: [1e3, 1e+06, 1.0, 1., 2.50, .5, +.5, 09.5, 1e21]
    json: '[1000, 1000000, 1, 1, 2.5, 0.5, 0.5, 9.5, 1e21]'
  - yaml: [_1, 1:30, 0x, 1e, 1e999, 1.2.3, 0x1p3, +inf, 2001-01-01, "0440", '1']
    json: '["_1", "1:30", "0x", "1e", "1e999", "1.2.3", "0x1p3", "+inf", "2001-01-01", "0440", "1"]'
  - yaml: [y, Yes, on, TRUE, n, Off, yEs, tRue, ~, Null, nUll, "", =, <<]
    json: '[true, true, true, true, false, false, "yEs", "tRue", null, null, "nUll", "", "=", "<<"]'
  - yaml: {1: a, 0440: b, y: c, 1.5: d, no: e}
    json: '{"1": "a", "288": "b", "true": "c", "1.5": "d", "false": "e"}'
  - yaml: [!!str 1, !!int "1", !!float 1, !!bool "yes", !!null "", !own 1, ! 1, !!binary aGk=, !own {a: 1}]
    json: '["1", 1, 1, true, null, "1", "1", "hi", {"a": 1}]'
  - yaml: [&a {p: 1, q: 1}, &b {q: 2, r: 2}, {p: 0, <<: [*a, *b], r: 3}, {"<<": 1}]
    json: '[{"p": 1, "q": 1}, {"q": 2, "r": 2}, {"p": 1, "q": 1, "r": 3}, {"<<": 1}]'
  - yaml: [
  1,	2
  ]
    json: '[1, 2]'
  - yaml: |
      0440
    json: '"0440\n"'
