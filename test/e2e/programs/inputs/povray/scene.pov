#version 3.7;
global_settings { assumed_gamma 1 }
camera { location <0, 2, -5> look_at <0, 0.5, 0> }
light_source { <4, 6, -4> color rgb 1 }
plane { y, 0 pigment { checker rgb 0.9 rgb 0.2 } }
sphere { <sin(2 * pi * clock), 1, 0>, 1 pigment { rgb <0.8, 0.1, 0.1> } finish { reflection 0.3 phong 0.8 } }
#ifndef (WithoutMarble)
  sphere { <-1.8, 0.3, -1>, 0.3 pigment { rgb <0.1, 0.3, 0.9> } }
#end
