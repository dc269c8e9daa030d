// The compiled part of `Intl` and of the methods of strings. ../../components/components.wit describes it.

import * as component from "euston:components/unicode@0.1.0";
import { guard } from "../../runtime/components.ts";

export const unicode = guard(component, "Unicode's data");
