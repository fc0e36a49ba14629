/** As in package.json, which a bundle does not contain. */
export const VERSION = '2.0.0';
